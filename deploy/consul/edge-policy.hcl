# An edge's token may write the gateway service and read the other edges' nodes.
# Consul grants access by service name, so it cannot restrict an edge to its own entry.
service "grayfed-gateway" {
  policy = "write"
}

node_prefix "" {
  policy = "read"
}
