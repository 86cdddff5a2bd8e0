package registrar

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// Options configure a [Registrar].
type Options struct {
	Key federation.Key
	// Registration describes the instance. Its TTL is 1 s to 24 h, by default [api.DefaultTTL].
	Registration api.Registration
	// Edges are the URLs of the edges' APIs, the nearest first. At least one is required.
	Edges []string
	// TokenFile and CAFile are for all edges, see [api.ClientOptions].
	TokenFile string
	CAFile    string
	Log       *slog.Logger

	// Tests replace callTimeout and returnWithin.
	timeout, returns time.Duration
}

func (o *Options) validate() error {
	switch {
	case len(o.Edges) == 0:
		return errors.New("register an instance: no edge is named")
	case o.Log == nil:
		return errors.New("register an instance: Options.Log is required")
	}
	if ttl := o.ttl(); ttl < federation.MinTTL || ttl > federation.MaxTTL {
		return fmt.Errorf("register an instance: ttl is %s, allowed %s to %s", ttl, federation.MinTTL, federation.MaxTTL)
	}
	return nil
}

func (o *Options) ttl() time.Duration {
	if o.Registration.TTL == nil {
		return api.DefaultTTL
	}
	return time.Duration(*o.Registration.TTL)
}

// returnPause returns a random time until a nearer edge is tried again.
func (o *Options) returnPause() time.Duration {
	within := cmp.Or(o.returns, returnWithin)
	return within/3 + rand.N(within*2/3)
}

// writeTimeout bounds one registration, drain or removal. An edge that etcd does not answer
// needs up to 3 s to queue it.
const writeTimeout = 4 * time.Second

// callTimeout returns the limit of other calls. After two edges have timed out, a third must still
// get the heartbeat within the TTL.
func (o *Options) callTimeout() time.Duration {
	return cmp.Or(o.timeout, min(max(o.ttl()/6, 500*time.Millisecond), 5*time.Second))
}
