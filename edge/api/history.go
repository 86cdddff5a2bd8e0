package api

import (
	"context"
	"net/url"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// The default and the highest number of changes in a history.
const (
	DefaultHistoryLimit = 50
	MaxHistoryLimit     = 500
)

// InstanceHistory returns the latest changes of one instance, of a service if of.ID is empty, or of
// all instances if of is zero. limit is 1 to MaxHistoryLimit. Status 503: etcd does not answer.
func (c *Client) InstanceHistory(ctx context.Context, of federation.Key, limit int) (*federation.InstanceHistory, error) {
	path := strings.TrimRight("/v1/history/instances/"+url.PathEscape(of.Service)+"/"+url.PathEscape(of.ID), "/")
	return get[federation.InstanceHistory](ctx, c, path+"?limit="+strconv.Itoa(limit))
}
