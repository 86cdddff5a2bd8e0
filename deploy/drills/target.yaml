# A deployment of three zones, for `grayfed drill run NAME --target target.yaml`.
# README.md explains it. Paths start from this file's folder.
name: example
edges: # the names that the catalogue has for zones are az1, az2 and az3
  - zone: az1
    data: http://192.0.2.11:8081
    admin: https://192.0.2.11:9081
    token_file: token # with the role read
    ca_file: ca.pem
  - zone: az2
    data: http://192.0.2.12:8081
    admin: https://192.0.2.12:9081
    token_file: token
    ca_file: ca.pem
  - zone: az3
    data: http://198.51.100.13:8081
    admin: https://198.51.100.13:9081
    token_file: token
    ca_file: ca.pem
    standby: true # DNS is to answer it only when no other can serve
dns: # leave it out where there is none: nothing is judged by DNS then
  servers: ["192.0.2.11:53", "192.0.2.12:53", "198.51.100.13:53"]
  name: gateway.example.com
request:
  path: /drill # a GET and a POST of it change nothing
  host: api.example.com
  baseline: v1 # the version that answers what has no tag
  permissive: { tag: v2-beta, version: v2-beta }
  strict: { tag: v2-strict, version: v2-beta }
  version_header: X-Version # without them, the keys version and zone of a JSON body
  zone_header: X-Zone
faults: # by kind; inject must have broken it when it ends
  kill: { break: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  freeze: { break: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  partition: { break: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  subset-crash: { break: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  etcd-gone: { break: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  consul-gone: { break: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
