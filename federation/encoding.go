package federation

import (
	"bytes"
	"cmp"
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

// storedInstance is the stored form of an instance.
type storedInstance struct {
	Schema int `json:"schema"`
	*instanceFields
	Stamp StoredStamp `json:"stamp"` // hides the instance's
}

type instanceFields Instance

// EncodeInstance returns the stored form: JSON with the schema version, the instance's fields
// and its unknown fields. Revision and Fingerprint are not stored.
func EncodeInstance(i *Instance) ([]byte, error) { return EncodeAttributed(i, Attribution{}) }

// EncodeAttributed is [EncodeInstance] with the attribution of the write.
func EncodeAttributed(i *Instance, by Attribution) ([]byte, error) {
	plain := *i
	plain.Revision = 0
	data, err := marshal(storedInstance{Schema, (*instanceFields)(&plain), StoredStamp{i.Stamp, by}})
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
	stored := storedInstance{instanceFields: (*instanceFields)(i)}
	// Nearly all values have no unknown field, and then one strict pass is enough.
	strict := json.NewDecoder(bytes.NewReader(data))
	strict.DisallowUnknownFields()
	if strict.Decode(&stored) != nil || strict.InputOffset() != int64(len(data)) {
		if err := cmp.Or(json.Unmarshal(data, &stored), json.Unmarshal(data, &i.Unknown)); err != nil {
			return nil, fmt.Errorf("decode instance: %w", err)
		}
		maps.DeleteFunc(i.Unknown, func(name string, _ json.RawMessage) bool { return storedFields[strings.ToLower(name)] })
		if len(i.Unknown) == 0 {
			i.Unknown = nil
		}
	}
	if stored.Schema > Schema {
		return nil, fmt.Errorf("decode instance: %w: %d, newest known %d", ErrSchema, stored.Schema, Schema)
	}
	if stored.Schema < 1 {
		return nil, fmt.Errorf("decode instance: schema version %d", stored.Schema)
	}
	i.Stamp, i.Revision = stored.Stamp.Stamp, 0
	return i, nil
}

// storedFields are the JSON names of the stored form. They are in lower case, because
// encoding/json ignores case.
var storedFields = func() map[string]bool {
	names := make(map[string]bool)
	for _, f := range reflect.VisibleFields(reflect.TypeFor[storedInstance]()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); !f.Anonymous && name != "-" {
			names[strings.ToLower(name)] = true
		}
	}
	return names
}()
