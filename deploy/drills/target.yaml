# A deployment of three zones, for `grayfed drill run NAME --target target.yaml`.
# README.md explains it. Paths are relative to this file.
name: example
edges: # the catalogue's drills call the zones az1, az2 and az3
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
    standby: true # DNS may return it only when no primary can serve
dns: # optional; without it, DNS checks are skipped
  servers: ["192.0.2.11:53", "192.0.2.12:53", "198.51.100.13:53"]
  name: gateway.example.com
request:
  path: /drill # GET and POST must have no side effects
  host: api.example.com
  baseline: v1 # the version that answers untagged requests
  permissive: { tag: v2-beta, version: v2-beta }
  strict: { tag: v2-strict, version: v2-beta }
  version_header: X-Version # default: the keys version and zone of a JSON body
  zone_header: X-Zone
faults: # by kind; the fault must be active when inject exits
  kill: { inject: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  freeze: { inject: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  partition: { inject: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  subset-crash: { inject: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  etcd-gone: { inject: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
  consul-gone: { inject: [./by-ssh.sh, inject], revert: [./by-ssh.sh, revert], timeout: 1m }
