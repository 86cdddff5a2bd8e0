package federation

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strings"
)

// Schema is the version of the stored form that this program writes. It also reads older
// versions. Only an incompatible change raises the number: older programs keep new fields as
// unknown fields.
const Schema = 1

// ErrSchema is wrapped by the error for a value of a newer schema.
var ErrSchema = errors.New("value has a newer schema than this program reads")

// storedInstance is the stored form of an instance, without the attribution.
type storedInstance struct {
	Schema int `json:"schema"`
	*Instance
}

// EncodeInstance returns the stored form: JSON with the schema version, the instance's fields
// and its unknown fields. Revision and Fingerprint are not stored.
func EncodeInstance(i *Instance) ([]byte, error) { return EncodeAttributed(i, Attribution{}) }

// EncodeAttributed is [EncodeInstance] with the attribution of the write.
func EncodeAttributed(i *Instance, by Attribution) ([]byte, error) {
	plain := *i
	plain.Revision = 0
	data, err := marshal(struct {
		storedInstance
		Stamp StoredStamp `json:"stamp"` // hides the instance's
	}{storedInstance{Schema, &plain}, StoredStamp{i.Stamp, by}})
	if err != nil {
		return nil, fmt.Errorf("encode instance %s: %w", i.Key, err)
	}
	if len(i.Unknown) == 0 {
		return data, nil
	}
	var all map[string]json.RawMessage
	if err := json.Unmarshal(data, &all); err != nil {
		return nil, fmt.Errorf("encode instance %s: %w", i.Key, err)
	}
	for name, value := range i.Unknown {
		if _, ours := all[name]; !ours {
			all[name] = value
		}
	}
	return marshal(all)
}

// marshal is [json.Marshal] without HTML escapes, which turn one byte into six.
func marshal(value any) ([]byte, error) {
	var data bytes.Buffer
	encoder := json.NewEncoder(&data)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(value)
	return bytes.TrimSuffix(data.Bytes(), []byte("\n")), err
}

// DecodeInstance reads the stored form and keeps the fields it does not know.
// It checks the form, not the content: see [Instance.Validate].
func DecodeInstance(data []byte) (*Instance, error) {
	i := new(Instance)
	stored := storedInstance{Instance: i}
	err := json.Unmarshal(data, &stored)
	if err == nil && !onlyKnownFields(data) {
		err = json.Unmarshal(data, &i.Unknown)
		maps.DeleteFunc(i.Unknown, func(name string, _ json.RawMessage) bool { return storedFields[strings.ToLower(name)] })
		if len(i.Unknown) == 0 {
			i.Unknown = nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("decode instance: %w", err)
	}
	if stored.Schema > Schema {
		return nil, fmt.Errorf("decode instance: %w: %d, newest known %d", ErrSchema, stored.Schema, Schema)
	}
	if stored.Schema < 1 {
		return nil, fmt.Errorf("decode instance: schema version %d", stored.Schema)
	}
	i.Revision = 0
	return i, nil
}

// onlyKnownFields reports whether all top-level names in valid JSON are storedFields. Unlike a
// strict json.Decoder, it does not copy the value.
func onlyKnownFields(data []byte) bool {
	var lastString []byte
	for i, depth := 0, 0; i < len(data); i++ {
		switch data[i] {
		case '{':
			depth++
		case '}':
			depth--
		case ':':
			if depth == 1 && !storedFields[string(lastString)] {
				return false
			}
		case '"':
			start := i + 1
			for i++; data[i] != '"'; i++ {
				if data[i] == '\\' {
					i++
				}
			}
			lastString = data[start:i]
		}
	}
	return true
}

// storedFields are the JSON names of the stored form, also in lower case because encoding/json
// ignores case.
var storedFields = func() map[string]bool {
	names := make(map[string]bool)
	for _, f := range reflect.VisibleFields(reflect.TypeFor[storedInstance]()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !f.Anonymous && name != "-" {
			names[name], names[strings.ToLower(name)] = true, true
		}
	}
	return names
}()
