package registry

import (
	"fmt"
	"strconv"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
)

// keyspace is the layout of the keys in etcd:
//
//	{prefix}/v1/audit/{edge}/{slot}             a receipt, leased
//	{prefix}/v1/edges/{id}                      an edge, on its lease
//	{prefix}/v1/history                         the mark of [etcd.Compactor]
//	{prefix}/v1/instances/{service}/{id}        an instance or its tombstone
//
// Edges and instances are adjacent, so that one watch delivers both in etcd's order. Receipts are
// not watched. Their keys keep an old name, so that queued writes find them after an upgrade.
type keyspace struct {
	root      string
	receipts  string
	edges     string
	mark      string
	instances string
	end       string // first key after the instances
}

func newKeyspace(prefix string) keyspace {
	root := strings.TrimRight(prefix, "/") + "/v1/"
	k := keyspace{root: root, receipts: root + "audit/", edges: root + "edges/", mark: root + "history", instances: root + "instances/"}
	k.end = clientv3.GetPrefixRangeEnd(k.instances)
	return k
}

func (k keyspace) instance(key federation.Key) string {
	return k.instances + key.Service + "/" + key.ID
}

func (k keyspace) edge(id string) string { return k.edges + id }

func (k keyspace) receipt(edge string, slot uint64) string {
	return k.receipts + edge + "/" + strconv.FormatUint(slot, 10)
}

// instanceKey returns the instance that a key names.
func (k keyspace) instanceKey(key string) (federation.Key, error) {
	path, ok := strings.CutPrefix(key, k.instances)
	service, id, slash := strings.Cut(path, "/")
	if !ok || !slash || !federation.ValidName(service) || !federation.ValidName(id) {
		return federation.Key{}, fmt.Errorf("key %s names no instance", federation.Quote(key))
	}
	return federation.Key{Service: service, ID: id}, nil
}
