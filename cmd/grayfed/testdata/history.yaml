changes:
  - service: users
    id: u1
    action: deregister
    author: 10.0.1.7 token 5e884898
    time: "2026-03-02T09:14:00Z"
    revision: 97
    edge: az1-b
    removed: true
  - service: users
    id: u1
    action: drain
    author: 10.0.9.2 token 9f86d081
    time: "2026-03-02T09:12:00Z"
    revision: 95
    edge: az2-a
    address: 10.0.1.7:80
    version: v1
  - service: users
    id: u1
    action: adopt after probe
    author: edge az1-b
    time: "2026-03-02T09:01:00Z"
    revision: 41
    edge: az1-b
    address: 10.0.1.7:80
    version: v1
    earlier_compacted: true
  - service: users
    id: u2
    revision: 7
    edge: old
    removed: true
more: true
