// Package addresses allows and denies clients by their IP address.
package addresses

import (
	"net/netip"
	"slices"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

var (
	_ filter.Config = Options{}
	_ filter.Sharer = (*lists)(nil)
)

var replyDenied = &filter.LocalReply{Status: 403, Reason: "address-denied", Detail: "the route does not accept requests from this address"}

// Options list the networks that may and may not use a route.
type Options struct {
	Allow     []netip.Prefix `key:"allow" otherwise:"all addresses, unless allow_file is set" doc:"Networks that may use the route."`
	AllowFile filter.Secret  `key:"allow_file" doc:"File in secrets.folder, or secret, with more allowed networks, one on each line."`
	Deny      []netip.Prefix `key:"deny" doc:"Networks that may not use the route, even if they are allowed."`
	DenyFile  filter.Secret  `key:"deny_file" doc:"File in secrets.folder, or secret, with more denied networks, one on each line."`
}

type lists struct {
	allow, deny []*set
	files       []any // of *parsedFile, which routes share
}

// parsedFile includes the error, so that a bad file is not parsed again for each route.
type parsedFile struct {
	set *set
	err error
}

// Compile implements [filter.Config].
func (o Options) Compile(route filter.Route, _ []filter.Filter) (filter.Filter, error) {
	var wrong federation.FieldErrors
	l := new(lists)
	read := func(field string, inline []netip.Prefix, file filter.Secret) (sets []*set) {
		if inline != nil {
			sets = append(sets, newSet(inline))
		}
		if !file.Loaded {
			if file.Name != "" {
				sets = append(sets, new(set))
			}
			return sets
		}
		parsed, _ := filter.Share(route.Host, file.Value, func() (*parsedFile, error) {
			s, err := parseSet(file.Value)
			return &parsedFile{s, err}, nil
		})
		if parsed.err != nil {
			wrong.Add(field, parsed.err.Error()+" in "+federation.Quote(file.Name), "a network like 10.0.0.0/8, an address or a # comment on each line")
		}
		l.files = append(l.files, parsed)
		return append(sets, parsed.set)
	}
	l.allow, l.deny = read("allow_file", o.Allow, o.AllowFile), read("deny_file", o.Deny, o.DenyFile)
	if l.allow == nil && l.deny == nil {
		wrong.Add("", "no list", "allow, allow_file, deny or deny_file")
	}
	return l, wrong.Err()
}

// Shared implements [filter.Sharer].
func (l *lists) Shared() []any { return l.files }

// Request implements [filter.Filter].
func (l *lists) Request(r *filter.Request) *filter.LocalReply {
	address := r.ClientAddr()
	contains := func(s *set) bool { return s.contains(address) }
	switch {
	case !address.IsValid():
		r.Refusal = "the client's address is unknown"
	case slices.ContainsFunc(l.deny, contains):
		r.Refusal = "the client's address is denied"
	case l.allow != nil && !slices.ContainsFunc(l.allow, contains):
		r.Refusal = "the client's address is not allowed"
	default:
		return nil
	}
	return replyDenied
}
