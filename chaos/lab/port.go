package lab

import (
	"fmt"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
)

// checkPorts checks that the ports of a lab on loopback are free.
func (l *Lab) checkPorts() (first error) {
	check := func(owner, flag string, port int, networks ...string) {
		for _, network := range networks {
			if err := freeport.Probe(network, port); err != nil && first == nil {
				first = fmt.Errorf("%s cannot use %s: %w; choose another port with %s", owner, loopback(port), err, flag)
			}
		}
	}
	check("etcd", "--etcd-port", l.opts.Etcd, "tcp")
	check("etcd's peer listener", "--etcd-peer-port", l.opts.EtcdPeer, "tcp")
	for _, z := range l.opts.Zones {
		check(z.Name+"'s data listener", "--data-ports", z.Data, "tcp")
		check(z.Name+"'s admin listener", "--admin-ports", z.Admin, "tcp")
		check(z.Name+"'s gossip", "--gossip-ports", z.Gossip, "tcp", "udp")
		if z.DNS != 0 {
			check(z.Name+"'s DNS server", "--dns-ports", z.DNS, "tcp", "udp")
		}
	}
	return first
}
