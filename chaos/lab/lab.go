// Package lab runs availability zones on this machine. Edges, etcd and sample instances
// are child processes that can be killed like real ones. Either all listen on loopback,
// or each zone is a network namespace with its own Consul server, and faults can be
// injected into the network between them.
package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation/guard"
)

const (
	// readyTimeout limits the wait for all edges to serve. In namespaces, the etcd and
	// Consul clusters have to form first.
	readyTimeout           = 20 * time.Second
	readyTimeoutNamespaces = time.Minute
)

// Zone is one availability zone of the lab. Its ports apply only on loopback; in
// namespaces all zones use the same fixed ports.
type Zone struct {
	Name     string
	Region   string
	Data     int      // TCP port of the edge's data listener
	Admin    int      // TCP port of the edge's HTTP API
	Gossip   int      // TCP and UDP port of the edge's gossip
	DNS      int      // TCP and UDP port of the edge's name server; 0: none
	Versions []string // of the sample service
}

// DefaultZones returns az1 and az2 in region east and the standby az3 in region south,
// without ports.
func DefaultZones() []Zone {
	return []Zone{
		{Name: "az1", Region: "east", Versions: []string{"v1", SampleTag}},
		{Name: "az2", Region: "east", Versions: []string{"v1", SampleTag}},
		{Name: "az3", Region: "south", Versions: []string{"v1"}},
	}
}

// witnesses returns the nodes that run only a Consul server, so that its quorum survives
// the loss of two zones.
func witnesses() []string { return []string{"w1", "w2"} }

// Options describe a lab.
type Options struct {
	Binary  string // the grayfed program that the children run
	DataDir string // defaults to a temporary folder that is removed at the end
	// Zones defaults to [DefaultZones]. On loopback, zones need ports.
	Zones    []Zone
	Replicas int // instances of each version in each zone, 1 to 10; default 1
	// OneRelease omits StrictTag. Drills need two releases of the same instances, but edges
	// warn about that, which would confuse in a demo.
	OneRelease bool
	// Gradual gives SampleTag steps, and adds the release BadTag with one instance in the second zone.
	// While a release is in progress, simulated users send requests. It is for loopback.
	Gradual bool
	// DocumentsInEtcd has the edges read their documents from etcd instead of files. The lab applies
	// the sample documents, unless DataDir has documents from an earlier run.
	DocumentsInEtcd bool
	// Namespaces makes each zone a network namespace. It needs root.
	Namespaces bool
	// Reach is how edges reach other zones in namespaces: "direct", the
	// default, or "gateway", through the other zone's edge.
	Reach     string
	Consul    string // the Consul agent, for namespaces; "" looks on PATH and for what `make consul` fetched
	Etcd      int    // TCP port for etcd's clients; on loopback
	EtcdPeer  int    // TCP port for etcd's peers; on loopback
	AccessLog bool
	Output    io.Writer // the children's logs, prefixed
	// Ready is called once, when every edge serves every version from every
	// zone. It may be nil.
	Ready func(*Lab)
}

func (o *Options) validate() error {
	if len(o.Zones) == 0 {
		o.Zones = DefaultZones()
	}
	o.Replicas, o.Reach = cmp.Or(o.Replicas, 1), cmp.Or(o.Reach, config.ReachDirect)
	if o.Reach != config.ReachDirect && o.Reach != config.ReachGateway {
		return fmt.Errorf("reach is %q, allowed %s and %s", o.Reach, config.ReachDirect, config.ReachGateway)
	}
	if o.Binary == "" || o.Output == nil {
		return errors.New("a lab needs a binary and an output")
	}
	if o.Replicas < 1 || o.Replicas > 10 {
		return fmt.Errorf("a lab has %d instances of each version, allowed 1 to 10", o.Replicas)
	}
	if o.Gradual {
		o.Zones = slices.Clone(o.Zones)
		z := &o.Zones[min(1, len(o.Zones)-1)]
		z.Versions = append(slices.Clip(z.Versions), BadTag)
	}
	if o.Namespaces {
		if most := slotNodes - 1 - len(witnesses()); len(o.Zones) > most {
			return fmt.Errorf("a lab has %d zones, allowed at most %d", len(o.Zones), most)
		}
		o.Zones = slices.Clone(o.Zones)
		for n := range o.Zones {
			z := &o.Zones[n]
			z.Data, z.Admin, z.Gossip, z.DNS = dataPort, adminPort, gossipPort, dnsPort
		}
	}
	return nil
}

// Lab is a set of zones. Its methods are safe for concurrent use from the call of Ready
// until Run returns. Parts, Nodes, Edge and Client also work before that.
type Lab struct {
	opts   Options
	dir    string
	ownDir bool
	out    *lineWriter

	network   *network   // nil on loopback
	authority *authority // nil on loopback
	token     string
	// userDocuments says that etcd has documents that a user applied in an earlier run.
	userDocuments bool

	parts    []*part
	exits    chan exit
	ended    chan struct{} // closed when Run no longer receives from exits
	watchers sync.WaitGroup

	mu sync.Mutex // guards the mutable fields of the parts
}

// exit is the end of a part's process.
type exit struct {
	part    *part
	process *process
}

// New validates the options, the ports and the machine's prerequisites. It starts
// nothing.
func New(opts Options) (*Lab, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	width := len("az1/user-service v2-beta")
	if opts.Replicas > 1 {
		width += len(" 2")
	}
	l := &Lab{
		opts: opts, dir: opts.DataDir, out: &lineWriter{out: opts.Output, width: width},
		exits: make(chan exit), ended: make(chan struct{}),
	}
	var err error
	if !opts.Namespaces {
		err = l.checkPorts()
	} else if err = checkNamespaces(); err == nil && opts.Consul == "" {
		l.opts.Consul, err = findConsul()
	}
	if err != nil {
		return nil, err
	}
	l.parts = l.plan()
	return l, nil
}

// Run starts everything, calls Ready, and blocks until ctx ends or a process fails by
// itself. A process that is stopped by a signal is only reported, and the others keep
// running. No process is left when Run returns.
func (l *Lab) Run(ctx context.Context) (err error) {
	if err := l.prepareDir(); err != nil {
		return fmt.Errorf("data folder: %w", err)
	}
	defer func() {
		if l.ownDir {
			err = errors.Join(err, os.RemoveAll(l.dir))
		}
	}()
	limit := readyTimeout
	if l.opts.Namespaces {
		limit = readyTimeoutNamespaces
		var stop func() error
		if stop, err = l.openNetwork(ctx); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	defer l.stopAll()

	readyCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if err := l.bringUp(readyCtx); err != nil {
		if ctx.Err() != nil {
			return nil // interrupted while starting
		}
		return err
	}
	if l.opts.Gradual {
		var users sync.WaitGroup
		defer users.Wait()
		visiting, stop := context.WithCancel(ctx)
		defer stop()
		users.Go(func() { l.simulateUsers(visiting) })
	}
	if l.opts.Ready != nil {
		l.opts.Ready(l)
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case d := <-l.exits:
			if ctx.Err() != nil {
				return nil
			}
			if l.failed(d) {
				return fmt.Errorf("%s ended by itself: %s; see its log above", d.part.name, d.process.describe())
			}
			l.out.print(d.part.name, "ended ("+d.process.describe()+"); the other processes keep running")
		}
	}
}

// failed reports whether a process exited with an error that nobody asked for.
func (l *Lab) failed(d exit) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	expected := d.part.expected || d.part.process != d.process
	return d.process.err != nil && !d.process.killed() && !expected
}

// folderPrefix starts the names of temporary data folders.
const folderPrefix = "grayfed-dev-"

func (l *Lab) prepareDir() (err error) {
	if l.ownDir = l.dir == ""; l.ownDir {
		l.dir, err = os.MkdirTemp("", folderPrefix)
		return err
	}
	if l.dir, err = filepath.Abs(l.dir); err != nil { // the generated files refer to each other
		return err
	}
	if err := os.MkdirAll(l.dir, 0o755); err != nil {
		return err
	}
	file, err := os.CreateTemp(l.dir, ".writable-*")
	if err != nil {
		return fmt.Errorf("%s is not writable: %w", l.dir, err)
	}
	return errors.Join(file.Close(), os.Remove(file.Name()))
}

// openNetwork makes the namespaces and starts the relay of slow links; stop
// removes them.
func (l *Lab) openNetwork(ctx context.Context) (stop func() error, err error) {
	var folder string
	if l.ownDir {
		folder = l.dir
	}
	slot, removed, err := takeSlot(ctx, folder)
	if err != nil {
		return nil, err
	}
	for _, what := range removed {
		l.out.print("lab", "removed "+what+", left over from an earlier lab")
	}
	if l.network, err = newNetwork(ctx, slot, l.Nodes()); err != nil {
		return nil, errors.Join(err, slot.release())
	}
	relayed := make(chan struct{})
	go func() {
		defer close(relayed)
		l.network.relay.fail(guard.Do(l.network.relay.run))
	}()
	return func() error {
		err := l.network.close()
		<-relayed
		return errors.Join(err, l.network.relay.failed(), slot.release())
	}, nil
}
