package lab

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// Impaired checks in the router's kernel that a link is blocked, slow or lossy as
// requested. It also returns an error for a link with no requested impairment.
func (l *Lab) Impaired(ctx context.Context, from, to string) error {
	return l.onLink(from, to, func(direction pair, _ flow) error { return l.network.impaired(ctx, direction) })
}

func (n *network) impaired(ctx context.Context, direction pair) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	n.mu.Lock()
	want, drops := n.links[direction], n.drops(direction)
	n.mu.Unlock()
	if !want.blocked && !want.slow() && len(drops) == 0 {
		return errors.New("the link is not impaired")
	}
	if want.blocked || want.slow() {
		if err := n.checkRoute(ctx, direction, want.blocked); err != nil {
			return err
		}
	}
	if len(drops) == 0 {
		return nil
	}
	listed, err := n.onRouter(ctx, "", "nft", "list", "table", "ip", filterTable)
	if err != nil {
		return err
	}
	for _, d := range drops {
		if !strings.Contains(listed, fmt.Sprintf("drop comment %q", d.comment)) {
			return fmt.Errorf("the packet filter has no rule for %s", d.comment)
		}
	}
	return nil
}

// checkRoute checks that the router drops a link's packets, or else sends them to the
// relay.
func (n *network) checkRoute(ctx context.Context, direction pair, blocked bool) error {
	route, err := n.onRouter(ctx, "", "ip", "route", "get", n.address(direction.to), "from", n.address(direction.from), "iif", direction.from)
	switch {
	case blocked && err == nil:
		return fmt.Errorf("packets pass: %s", route)
	// The kernel's answer for a blackhole route.
	case blocked && strings.Contains(err.Error(), "Invalid argument"):
		return nil
	case err != nil:
		return err
	case !strings.Contains(route, " dev "+relayLink+" "):
		return fmt.Errorf("packets do not go through the relay: %s", route)
	}
	return n.relay.failed()
}

// onRouter runs a command in the router's namespace and returns its output on one line.
func (n *network) onRouter(ctx context.Context, input, program string, args ...string) (output string, err error) {
	err = n.within(router, func() (err error) {
		output, err = runCommand(ctx, input, program, args...)
		return err
	})
	return output, err
}
