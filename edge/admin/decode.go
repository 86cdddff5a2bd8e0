package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// readBody returns the JSON body of a request, which may be empty.
func (s *Server) readBody(r *request) ([]byte, error) { return s.readBodyOf(r, api.MaxBody) }

func (s *Server) readBodyOf(r *request, limit int64) ([]byte, error) {
	data, err := s.readBytes(r, limit)
	if err != nil || data == nil {
		return nil, err
	}
	kind, parameters, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	charset := parameters["charset"]
	if err != nil || kind != api.ContentTypeJSON || charset != "" && !strings.EqualFold(charset, "utf-8") || r.Header.Get("Content-Encoding") != "" {
		r.response.header.Set("Accept", api.ContentTypeJSON)
		return nil, plainProblem(http.StatusUnsupportedMediaType, "found Content-Type "+federation.Quote(r.Header.Get("Content-Type"))+
			" and Content-Encoding "+federation.Quote(r.Header.Get("Content-Encoding"))+", allowed application/json without encoding")
	}
	return data, nil
}

// readBytes returns a body of any type, or nil if it is empty.
func (s *Server) readBytes(r *request, limit int64) ([]byte, error) {
	body, ok := r.Body.(*bodyReader)
	if !ok {
		return nil, nil
	}
	tooLarge := plainProblem(http.StatusRequestEntityTooLarge, fmt.Sprintf("allowed: a body of at most %d bytes", limit))
	if r.ContentLength > limit {
		return nil, tooLarge
	}
	s.bodies.add(body, 1, (*bodyReader).stop)
	data, err := io.ReadAll(io.LimitReader(body, limit+1))
	switch evicted := !s.bodies.remove(body); {
	case err != nil && evicted:
		return nil, problem(http.StatusServiceUnavailable, api.ProblemUnavailable, "Request Body Too Slow", fmt.Sprintf(
			"%d other requests were sending their bodies, and this one had taken the longest: try again", maxBodies))
	case err != nil:
		return nil, badBody("the body is incomplete: " + err.Error())
	case int64(len(data)) > limit:
		return nil, tooLarge
	case len(data) == 0:
		return nil, nil
	}
	return data, nil
}

func badBody(detail string) *api.Problem {
	return problem(http.StatusBadRequest, api.ProblemBody, "Invalid Body", detail)
}

// decodeStrict decodes a JSON object into the struct that into points to. Members must be spelled
// exactly like the json tags and appear once. Fields may be strings, ints, bools,
// federation.Duration, pointers to these, or maps of strings. It returns all errors of members, or
// a [*api.Problem] if data is not an object.
func decodeStrict(data []byte, into any) (federation.FieldErrors, error) {
	if len(data) == 0 {
		return nil, badBody("found none, allowed a JSON object as the body")
	}
	if err := json.Unmarshal(data, new(json.RawMessage)); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			return nil, badBody(position(data, syntax.Offset) + ": " + syntax.Error())
		}
		return nil, badBody(err.Error())
	}
	if first := bytes.TrimLeft(data, " \t\r\n"); first[0] != '{' {
		return nil, badBody("found " + federation.Quote(string(first)) + ", allowed a JSON object")
	}
	fields := make(map[string]reflect.Value)
	for field, value := range reflect.ValueOf(into).Elem().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		fields[name] = value
	}
	var wrong federation.FieldErrors
	eachMember(data, func(name string, value json.RawMessage, duplicate bool) {
		field, known := fields[name]
		switch {
		case !known:
			names := strings.Join(slices.Sorted(maps.Keys(fields)), ", ")
			wrong = append(wrong, federation.FieldError{Field: shorten(name), Found: "an unknown field", Allowed: cmp.Or(names, "no field")})
		case duplicate:
			wrong = append(wrong, federation.FieldError{Field: name, Found: "the field again", Allowed: "each field once"})
		default:
			wrong = append(wrong, decodeField(name, value, field)...)
		}
	})
	return wrong, nil
}

// position returns the line and column of the byte before offset.
func position(data []byte, offset int64) string {
	before := data[:max(0, min(int(offset), len(data))-1)]
	return fmt.Sprintf("line %d, column %d", bytes.Count(before, []byte("\n"))+1, len(before)-bytes.LastIndexByte(before, '\n'))
}

// eachMember calls found for each member of a valid JSON object.
func eachMember(object []byte, found func(name string, value json.RawMessage, duplicate bool)) {
	decoder := json.NewDecoder(bytes.NewReader(object))
	if _, err := decoder.Token(); err != nil {
		return
	}
	seen := make(map[string]bool)
	for decoder.More() {
		token, err := decoder.Token()
		name, isName := token.(string)
		var value json.RawMessage
		if err != nil || !isName || decoder.Decode(&value) != nil {
			return // does not happen with valid JSON
		}
		found(name, value, seen[name])
		seen[name] = true
	}
}

func decodeField(name string, value json.RawMessage, field reflect.Value) federation.FieldErrors {
	if values, ok := field.Addr().Interface().(*map[string]string); ok && value[0] == '{' {
		return decodeMapping(name, value, values)
	}
	// null would leave a field as it is.
	if string(value) == "null" || json.Unmarshal(value, field.Addr().Interface()) != nil {
		return federation.FieldErrors{{Field: name, Found: excerpt(value), Allowed: allowedValue(field.Type())}}
	}
	return nil
}

func decodeMapping(field string, object json.RawMessage, into *map[string]string) federation.FieldErrors {
	*into = make(map[string]string)
	var wrong federation.FieldErrors
	eachMember(object, func(name string, value json.RawMessage, duplicate bool) {
		var text string
		switch {
		case duplicate:
			wrong = append(wrong, federation.FieldError{Field: field + "." + shorten(name), Found: "the name again", Allowed: "each name once"})
		case string(value) == "null" || json.Unmarshal(value, &text) != nil:
			wrong = append(wrong, federation.FieldError{Field: field + "." + shorten(name), Found: excerpt(value), Allowed: "text"})
		default:
			(*into)[name] = text
		}
	})
	return wrong
}

func allowedValue(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t == reflect.TypeFor[federation.Duration]() {
		return `a duration in text, such as "15s"`
	}
	switch t.Kind() {
	case reflect.Int:
		return "a whole number"
	case reflect.Bool:
		return "true or false"
	case reflect.Map:
		return "an object with text values"
	default:
		return "text"
	}
}

// excerpt returns the beginning of a JSON value, for error messages.
func excerpt(value json.RawMessage) string {
	if len(value) > 64 {
		return string(value[:64]) + "..."
	}
	return string(value)
}

func shorten(text string) string { return text[:min(len(text), federation.MaxTagName)] }
