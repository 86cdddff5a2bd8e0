package preview

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
)

// releaseOf returns the release that a preview's tag is signed for. No workspace can have the name of
// its owner, so nobody can get such a tag by declaring a release of the same name.
func releaseOf(name string) *federation.Release {
	return &federation.Release{Name: name, Owner: "(preview)", Access: &federation.Access{Signed: true}}
}

// link signs the tag of a new preview. It fails if no route allows previews of the service.
func (m *Manager) link(p api.Preview) (link api.PreviewLink, err error) {
	routes := slices.DeleteFunc(slices.Clone(m.opts.Routes()), func(r *config.Route) bool { return !r.Preview || r.Service != p.Service })
	if len(routes) == 0 {
		return link, problem(http.StatusForbidden, api.ProblemPreview, "no route to a service named %s has preview: true; grayfed get routes lists the routes", p.Service)
	}
	tag, err := m.opts.Keys.Sign(releaseOf(p.Name), p.Expires.Add(time.Second)) // signatures have whole seconds
	if err != nil {
		return link, problem(http.StatusForbidden, api.ProblemPreview, "%v", err)
	}
	forBrowsers := slices.IndexFunc(routes, func(r *config.Route) bool { return len(r.Methods) == 0 || slices.Contains(r.Methods, http.MethodGet) })
	link = api.PreviewLink{Preview: p, Tag: tag.Header(), Token: tag.Token()}
	if link.Link, err = releasetag.Link(m.pageOf(routes[max(forBrowsers, 0)]), link.Token); err != nil {
		return link, fmt.Errorf("make the link of a preview: %w", err)
	}
	return link, nil
}

// pageOf returns the URL of a route, as far as its host and path are literal.
func (m *Manager) pageOf(r *config.Route) string {
	b, own := m.opts.Bootstrap, "http://"
	if b.Listen.TLS != nil {
		own = "https://"
	}
	page, err := url.Parse(cmp.Or(b.Preview.URL, own+m.opts.Address()))
	if err != nil {
		return ""
	}
	if r.Host != "" && !strings.HasPrefix(r.Host, "*") {
		page.Host = strings.TrimSuffix(net.JoinHostPort(strings.Trim(r.Host, "[]"), page.Port()), ":")
	}
	path := r.Path
	if at := strings.IndexAny(path, "{*"); at >= 0 {
		path = path[:at]
	}
	return page.Scheme + "://" + page.Host + path
}
