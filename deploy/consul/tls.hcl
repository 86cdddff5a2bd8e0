# Agents authenticate each other with certificates from one CA. Only those of
# servers have the name server.dc1.consul, so no other agent can pose as a server.
ca_file   = "/etc/consul.d/tls/ca.pem"
cert_file = "/etc/consul.d/tls/agent.pem"
key_file  = "/etc/consul.d/tls/agent-key.pem"

verify_incoming_rpc    = true
verify_outgoing        = true
verify_server_hostname = true
