package lane

import (
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/releasetag"
)

// The replies to a link. A link to a release that does not exist gets the same reply as a forged one.
var (
	replyLinkOpened  = &filter.LocalReply{Status: 303, Reason: "link-opened"}
	replyLinkLeft    = &filter.LocalReply{Status: 303, Reason: "link-left"}
	replyLinkExpired = &filter.LocalReply{Status: 410, Reason: "link-expired", Detail: "this link to a release has expired; ask for a new one"}
	replyLinkInvalid = &filter.LocalReply{Status: 403, Reason: "link-invalid", Detail: "this link is incomplete or no longer valid, or its release has ended; ask for a new one"}
)

// OpenLink answers a request that has [releasetag.Parameter], and returns nil for any other. It sets or
// removes the tester's cookie, and redirects to the same URL without the parameter. r.Path must be
// normalised: it then cannot begin with "//" or "/\", which a browser would take for another host.
func (a *Assigner) OpenLink(r *filter.Request) *filter.LocalReply {
	token, query, found := releasetag.CutParameter(r.Request.Query)
	if !found {
		return nil
	}
	r.Request.Query = query // the access log must not get the token
	r.ReplyHeader.Add("Cache-Control", "no-store")
	r.ReplyHeader.Add("Referrer-Policy", "no-referrer")
	reply, cookie := replyLinkLeft, "; Max-Age=0"
	if token != releasetag.Off {
		tag, _ := releasetag.ParseToken(token)
		if reply = a.checkLink(r, tag); reply != replyLinkOpened {
			return reply
		}
		cookie = token + "; Max-Age=" + strconv.FormatInt(tag.Expires().Unix()-r.Start.Unix(), 10)
	}
	// With SameSite=Strict, a link from a mail or a chat would show the baseline first.
	cookie = releasetag.Parameter + "=" + cookie + "; Path=/; HttpOnly; SameSite=Lax"
	if scheme, _ := r.Request.Header.Get(exchange.FieldXForwardedProto); scheme == "https" {
		cookie += "; Secure"
	}
	location := "/" + strings.TrimPrefix(r.Path, "/")
	if query != "" {
		location += "?" + query
	}
	r.ReplyHeader.Add("Set-Cookie", cookie)
	r.ReplyHeader.Add("Location", location)
	return reply
}

func (a *Assigner) checkLink(r *filter.Request, tag releasetag.Tag) *filter.LocalReply {
	g := a.gates.Load().byName[tag.Release]
	if g == nil {
		r.Refusal = "the link is malformed, or this edge does not know its release"
		return replyLinkInvalid
	}
	reply, why := replyLinkInvalid, signatureInvalid
	switch result := g.signer.Verify(tag.Signature, r.Start); {
	case result == releasetag.ValidTester && g.admitsTesters():
		return replyLinkOpened
	case result == releasetag.ValidTester:
		why = signedNotAllowed
	case result == releasetag.Expired:
		reply, why = replyLinkExpired, signatureExpired
	case result == releasetag.NoKey:
		why = noKey
	}
	if r.Refusal = "release " + g.Name + ": " + refusalNames[why]; !r.DryRun {
		g.refused[why].Add(1)
	}
	return reply
}

// TakeCookie removes the tester's cookie from the request, and keeps its tag for [Assigner.Assign].
func (s *Request) TakeCookie(r *filter.Request) {
	r.RemoveCookies(func(pair string) bool {
		token, ours := strings.CutPrefix(pair, releasetag.Parameter+"=")
		if ours && s.cookie.Release == "" {
			s.cookie, _ = releasetag.ParseToken(token)
		}
		return ours
	})
}
