package external

import (
	"fmt"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

const (
	maxDenial      = 64 << 10 // bytes of a denial's body
	maxEdits       = 128
	maxEditedBytes = 64 << 10
)

// verdict is the service's answer, whatever the protocol.
type verdict struct {
	allowed  bool
	response []edit // to the header that the client gets

	request, query []edit // if allowed
	claims         map[string]any

	status int // if not allowed
	body   []byte
}

// edit changes a header or a query parameter.
type edit struct {
	name, value string
	action      action
}

// action is Envoy's HeaderAppendAction, extended by remove.
type action uint8

const (
	add action = iota
	addIfAbsent
	set
	setIfPresent
	remove
)

// check drops the edits of headers that belong to the codecs or the edge. It returns an error if
// another edit is invalid, because the upstream might rely on it.
func (v *verdict) check() error {
	if !v.allowed && (v.status < 200 || v.status > 599) {
		return fmt.Errorf("it denies with the status %d", v.status)
	}
	isReserved := func(e edit) bool {
		return strings.HasPrefix(e.name, ":") || codec.IsToken(e.name) && filter.HeaderRule(e.name) != ""
	}
	v.request = slices.DeleteFunc(v.request, isReserved)
	// A gRPC client would take a denial with "grpc-status: 0" for success.
	v.response = slices.DeleteFunc(v.response, func(e edit) bool { return isReserved(e) || hasPrefix(e.name, "grpc-") })
	count, size := len(v.query), 0
	for _, edits := range [...][]edit{v.request, v.response} {
		for i := range edits {
			e := &edits[i]
			if e.value = codec.TrimSpace(e.value); !codec.IsToken(e.name) || !codec.IsFieldValue(e.value) {
				return fmt.Errorf("its header %.100q has an invalid name or value", e.name)
			}
			count, size = count+1, size+len(e.name)+len(e.value)
		}
	}
	if count > maxEdits || size > maxEditedBytes {
		return fmt.Errorf("it changes more than %d headers and parameters, or %d bytes", maxEdits, maxEditedBytes)
	}
	return nil
}

func apply(header *exchange.Fields, edits []edit) {
	for _, e := range edits {
		_, present := header.GetName(e.name)
		if e.action == addIfAbsent && present || e.action == setIfPresent && !present {
			continue
		}
		if e.action != add {
			header.DelLike(e.name)
		}
		if e.action != remove {
			header.Add(e.name, e.value)
		}
	}
}

// claimHeaders adds the claims that the options take from the headers of a consent.
func (v *verdict) claimHeaders(mapping map[string]string, headers []edit) {
	for claim, name := range mapping {
		var values []string
		for _, e := range headers {
			if exchange.EqualFold(e.name, name) && e.value != "" {
				values = append(values, e.value)
			}
		}
		if v.claims == nil {
			v.claims = make(map[string]any)
		}
		if len(values) == 1 {
			v.claims[claim] = values[0]
		} else if len(values) > 1 {
			v.claims[claim] = values
		}
	}
}

// has reports whether a list has a header's name in any spelling.
func has(names []string, name string) bool {
	return slices.ContainsFunc(names, func(known string) bool { return exchange.Lookalike(known, name) })
}

func hasPrefix(name, prefix string) bool {
	return len(name) >= len(prefix) && exchange.Lookalike(prefix, name[:len(prefix)])
}
