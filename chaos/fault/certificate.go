package fault

import (
	"context"
	"errors"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

// newCertificateExpired gives edges an expired certificate, which must not replace their
// valid one. Reverting issues a new certificate, as a renewal does.
func newCertificateExpired(b *builder) *plan {
	certificates, zones := need[Certificates](b, "certificate authority"), b.zones()
	issue := func(zone string, from, until time.Duration) error {
		return certificates.IssueCertificate(zone, time.Now().Add(from), time.Now().Add(until))
	}
	expire := func(_ context.Context, u *undo, zone string) error {
		u.push("renew the certificate of "+zone, func(context.Context) error { return issue(zone, -time.Hour, 30*24*time.Hour) })
		return issue(zone, -48*time.Hour, -time.Hour)
	}
	return &plan{name: "expired certificate at " + list(zones), do: injectEach(zones, expire), effect: b.checkEdges(zones, keepsValid)}
}

// keepsValid checks that an edge has rejected a certificate and still serves a valid one.
func keepsValid(status *api.Federation) error {
	for _, c := range status.Certificates {
		if c.Error != "" && c.NotAfter.After(time.Now()) {
			return nil
		}
	}
	return errors.New("the edge has not rejected the expired certificate and kept a valid one")
}
