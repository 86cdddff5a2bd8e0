# What each edge's edge.yaml needs behind a load balancer, in addition to its other settings.
listen:
  address: ":8443"
  tls:
    certificates: [{ cert_file: /etc/grayfed/edge.crt, key_file: /etc/grayfed/edge.key }]
  # The load balancers. Only they can connect: their PROXY header carries the client's address.
  proxy_protocol: { from: [10.0.1.0/24] }
admin:
  address: 127.0.0.1:9081
  health_address: ":9181"    # /readyz, for the load balancer's checks
shutdown:
  delay: 10s                 # longer than the load balancer takes to notice: see README.md
  drain_timeout: 30s
