package registry

import (
	"context"
	"errors"
	"fmt"
)

// Errors that callers handle.
var (
	// ErrNotFound: no such instance is registered.
	ErrNotFound = errors.New("instance is not registered")
	// ErrPreconditionFailed: If-Match names another revision than etcd's.
	ErrPreconditionFailed = errors.New("revision does not match")
	// ErrUnavailable: etcd did not answer in time, this edge has no lease, or the queue is full.
	// A retry may help.
	ErrUnavailable = errors.New("registry is unavailable")
	// ErrIsolated is an ErrUnavailable: neither etcd nor another edge answers this edge,
	// so that others may have taken over its instances.
	ErrIsolated = fmt.Errorf("%w: this edge is isolated, neither etcd nor another edge answers it; "+
		"it keeps the instance, but other edges may remove it unless they get its heartbeats", ErrUnavailable)
	// ErrConflict: other writers were faster at every attempt.
	ErrConflict = errors.New("too many concurrent writes of the instance")
	// ErrDuplicateEdge: another living edge has this edge's id.
	ErrDuplicateEdge = errors.New("another edge with this id is alive")
)

// OwnedError rejects the registration of an id that another living edge owns.
type OwnedError struct {
	Owner string // edge id
}

// Error names the owner.
func (e *OwnedError) Error() string { return "instance is owned by edge " + e.Owner }

// errUnchanged is returned by write.decide when there is nothing to write.
var errUnchanged = errors.New("nothing to write")

// unavailable wraps an error of etcd in ErrUnavailable, unless the caller has cancelled ctx.
func unavailable(ctx context.Context, what string, err error) error {
	if ctx.Err() != nil && errors.Is(context.Cause(ctx), context.Canceled) {
		return fmt.Errorf("%s: %w", what, context.Cause(ctx))
	}
	return fmt.Errorf("%s: %w: %w", what, ErrUnavailable, err)
}
