package etcd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation/wait"
)

// Repair checks at each interval whether etcd's database is full, and then frees space, until ctx
// ends. hasTurn gets how long it has been full, and must be true at one edge at a time. If all
// edges repaired at once they would block all members, forever if the data exceeds the quota.
func (c *Compactor) Repair(ctx context.Context, interval time.Duration, hasTurn func(full time.Duration) bool) {
	if c.Retention == 0 {
		return
	}
	delay := interval
	var since time.Time // when the database was first seen full
	for wait.Sleep(ctx, wait.Jitter(delay)) {
		call, cancel := context.WithTimeout(ctx, c.Timeout)
		resp, err := c.Client.AlarmList(call)
		cancel()
		if err != nil {
			continue // the watch reports outages
		}
		full := slices.DeleteFunc(resp.Alarms, func(a *etcdserverpb.AlarmMember) bool { return a.Alarm != etcdserverpb.AlarmType_NOSPACE })
		if len(full) == 0 {
			delay, since = interval, time.Time{}
			continue
		}
		if since.IsZero() {
			since = time.Now()
		}
		if !hasTurn(time.Since(since)) {
			continue
		}
		c.Log.Warn("etcd's database is full, so etcd rejects writes; compacting and defragmenting it")
		if err := c.freeSpace(ctx, full); err != nil && ctx.Err() == nil {
			c.Log.Error("repair of etcd is not complete; run etcdctl compact, defrag at each member, and alarm disarm, as a user with etcd's role root", "error", err)
		}
		// Defragmentation blocks a member, so back off if it does not help.
		delay = min(2*delay, 5*time.Minute)
	}
}

// freeSpace removes all of etcd's history, defragments one member after another,
// since the quota counts the size of their files, and ends the alarms.
func (c *Compactor) freeSpace(ctx context.Context, alarms []*etcdserverpb.AlarmMember) error {
	call, cancel := context.WithTimeout(ctx, c.Timeout)
	now, err := c.Client.Get(call, c.Mark)
	cancel()
	if err != nil {
		return fmt.Errorf("read etcd's revision: %w", err)
	}
	if err := c.compact(ctx, now.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	members, err := c.reachMembers(ctx)
	failed := []error{err}
	try := func(what string, do func(ctx context.Context) error) {
		ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
		defer cancel()
		if err := do(ctx); err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", what, err))
		}
	}
	for _, m := range members {
		try("defragment "+m.endpoint, func(ctx context.Context) error {
			if _, err := c.Client.Defragment(ctx, m.endpoint); err != nil {
				return err
			}
			after, err := c.Client.Status(ctx, m.endpoint)
			if err == nil {
				c.Log.Info("member of etcd is defragmented", "endpoint", m.endpoint, "leader", m.isLeader(), "bytes_before", m.DbSize, "bytes", after.DbSize)
			}
			return err
		})
	}
	for _, alarm := range alarms {
		try("disarm the alarm", func(ctx context.Context) error {
			_, err := c.Client.AlarmDisarm(ctx, (*clientv3.AlarmMember)(alarm))
			return err
		})
	}
	return errors.Join(failed...)
}

// member is a member of etcd that answers this edge.
type member struct {
	endpoint string
	*clientv3.StatusResponse
}

func (m member) isLeader() bool { return m.Leader == m.Header.MemberId }

// reachMembers returns the members of etcd that answer this edge, the leader last, and an error
// that names the others. It tries the configured endpoints first, then the client URLs of the
// members that are missing. Some members advertise URLs that only their own machine can use,
// such as http://localhost:2379.
func (c *Compactor) reachMembers(ctx context.Context) ([]member, error) {
	var reached []member
	has := func(id uint64) bool {
		return slices.ContainsFunc(reached, func(m member) bool { return m.Header.MemberId == id })
	}
	try := func(endpoint string) {
		ctx, cancel := context.WithTimeout(ctx, c.Timeout)
		defer cancel()
		status, err := c.Client.Status(ctx, endpoint)
		if err == nil && !has(status.Header.MemberId) {
			reached = append(reached, member{endpoint, status})
		}
	}
	for _, endpoint := range c.Client.Endpoints() {
		try(endpoint)
	}
	call, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	list, err := c.Client.MemberList(call)
	if err != nil {
		return reached, fmt.Errorf("list the members of etcd: %w", err)
	}
	var missing []error
	for _, m := range list.Members {
		for _, url := range m.ClientURLs {
			if !has(m.ID) {
				try(url)
			}
		}
		// A member without client URLs has never run.
		if !has(m.ID) && len(m.ClientURLs) > 0 {
			missing = append(missing, fmt.Errorf("member %s of etcd does not answer at %q", m.Name, m.ClientURLs))
		}
	}
	if n := slices.IndexFunc(reached, member.isLeader); n >= 0 {
		leader := reached[n]
		reached = append(slices.Delete(reached, n, n+1), leader)
	}
	return reached, errors.Join(missing...)
}
