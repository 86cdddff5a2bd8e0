# Settings that pass all policies.
id: az1-edge
zone: az1
documents: documents
listen:
  address: ":8443"
  tls:
    certificates: [{ cert_file: api.crt, key_file: api.key }]
    min_version: "1.3"
listeners:
  - { name: redirect, address: ":8080", redirect_https: 8443 }
etcd:
  endpoints: ["https://etcd-1.example.com:2379"]
