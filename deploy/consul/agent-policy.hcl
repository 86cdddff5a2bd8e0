# An agent's token may keep its node in the catalog and read the services
# there. An edge's entry is written with the edge's token.
node_prefix "" {
  policy = "write"
}

service_prefix "" {
  policy = "read"
}
