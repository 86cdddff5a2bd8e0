package codec

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// GradualClose spreads the closing of a server's connections over a period, so that their
// clients do not all reconnect at once. The later in the period a connection is opened,
// the more likely it is due at once, as with Envoy's gradual drain. It uses engine time.
// The zero value closes no connection.
type GradualClose struct{ from, period atomic.Int64 }

// Start makes all connections due one after another within period from now on. A
// period of 0 makes all due at once.
func (g *GradualClose) Start(now int64, period time.Duration) {
	g.period.Store(int64(period))
	g.from.Store(now)
}

// Due reports whether a connection must close after its current response. conn is a sequential ID.
func (g *GradualClose) Due(conn uint64, now int64) bool {
	from := g.from.Load()
	return from != 0 && now-from >= g.after(conn)
}

// after returns when in the period a connection is due. Multiples of the golden ratio
// spread consecutive numbers evenly.
func (g *GradualClose) after(conn uint64) int64 {
	share, _ := bits.Mul64(conn*0x9E3779B97F4A7C15, uint64(g.period.Load()))
	return int64(share)
}
