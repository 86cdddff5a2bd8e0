package external

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

var errMalformed = errors.New("the CheckResponse is malformed")

// decoder reads protocol buffers, and keeps the first error.
type decoder struct{ err error }

// each returns every value of a field with length, in order. It skips other fields.
func (d *decoder) each(m message, field protowire.Number) (values []message) {
	d.scan(m, field, protowire.BytesType, func(raw []byte) {
		value, _ := protowire.ConsumeBytes(raw)
		values = append(values, value)
	})
	return values
}

// child returns an embedded message, and whether it is present. Repetitions are merged.
func (d *decoder) child(m message, field protowire.Number) (merged message, present bool) {
	for _, part := range d.each(m, field) {
		merged, present = append(merged, part...), true
	}
	return merged, present
}

func (d *decoder) text(m message, field protowire.Number) string {
	if all := d.each(m, field); len(all) > 0 {
		return string(all[len(all)-1])
	}
	return ""
}

func (d *decoder) number(m message, field protowire.Number) (value uint64) {
	d.scan(m, field, protowire.VarintType, func(raw []byte) { value, _ = protowire.ConsumeVarint(raw) })
	return value
}

func (d *decoder) scan(m message, field protowire.Number, want protowire.Type, visit func(raw []byte)) {
	for len(m) > 0 {
		number, kind, n := protowire.ConsumeField(m)
		if n < 0 || number == field && kind != want {
			d.err = cmp.Or(d.err, errMalformed)
			return
		}
		if number == field {
			_, _, tag := protowire.ConsumeTag(m)
			visit(m[tag:n])
		}
		m = m[n:]
	}
}

// edits reads a list of HeaderValueOption. usual applies if an entry names no action: on the
// wire, that looks the same as APPEND_IF_EXISTS_OR_ADD.
func (d *decoder) edits(m message, field protowire.Number, usual action) (edits []edit) {
	for _, option := range d.each(m, field) {
		header, _ := d.child(option, 1)
		e := edit{name: d.text(header, 1), value: cmp.Or(d.text(header, 2), d.text(header, 3)), action: usual}
		switch appends, given := d.child(option, 2); {
		case given && d.number(appends, 1) != 0:
			e.action = add
		case given:
			e.action = set
		case d.number(option, 3) > uint64(setIfPresent):
			d.err = cmp.Or(d.err, errors.New("the CheckResponse has an unknown append_action"))
		case d.number(option, 3) != 0:
			e.action = action(d.number(option, 3))
		}
		edits = append(edits, e)
	}
	return edits
}

// maxMetadataDepth counts messages, of which each level of JSON takes up to three.
const maxMetadataDepth = 32

// parseCheckResponse reads a CheckResponse.
func parseCheckResponse(m message) (*verdict, error) {
	var d decoder
	status, hasStatus := d.child(m, 1)
	denied, isDenied := d.child(m, 2)
	ok, isOK := d.child(m, 3)
	_, isError := d.child(m, 5)
	switch code := d.number(status, 1); {
	case isError:
		return nil, fmt.Errorf("the service sent an error_response with the code %d", code)
	case !hasStatus && !isOK && !isDenied:
		// Envoy takes this for consent. But a service that forgot to decide sends just this.
		return nil, cmp.Or(d.err, errors.New("the CheckResponse has neither a status nor a response"))
	case code != 0 || isDenied:
		httpStatus, _ := d.child(denied, 1)
		v := &verdict{status: int(min(d.number(httpStatus, 1), 1000)), response: d.edits(denied, 2, add), body: []byte(d.text(denied, 3))}
		v.status = cmp.Or(v.status, http.StatusForbidden)
		for i := range v.response {
			v.response[i].action = add // the reply is empty, and may need several cookies
		}
		return v, d.err
	}

	v := &verdict{allowed: true, request: d.edits(ok, 2, set), response: d.edits(ok, 6, add)}
	for _, name := range d.each(ok, 5) {
		v.request = append(v.request, edit{name: string(name), action: remove})
	}
	for _, parameter := range d.each(ok, 7) {
		v.query = append(v.query, edit{name: d.text(parameter, 1), value: d.text(parameter, 2), action: set})
	}
	for _, name := range d.each(ok, 8) {
		v.query = append(v.query, edit{name: string(name), action: remove})
	}
	metadata, present := d.child(ok, 3) // deprecated, but it has priority
	if !present {
		metadata, _ = d.child(m, 4)
	}
	var claims structpb.Struct
	if err := (proto.UnmarshalOptions{RecursionLimit: maxMetadataDepth}).Unmarshal(metadata, &claims); err != nil {
		return nil, fmt.Errorf("read dynamic_metadata: %w", err)
	}
	v.claims = claims.AsMap()
	return v, d.err
}
