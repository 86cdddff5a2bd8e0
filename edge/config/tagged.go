package config

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/federation"
)

// readTagged reads a mapping into the struct T. The fields' tags declare the keys;
// edge/filter/README.md describes them.
func readTagged[T any](doc *draft, o *object) (settings T) {
	doc.readFields(o, reflect.ValueOf(&settings).Elem())
	return settings
}

func (doc *draft) readFields(o *object, settings reflect.Value) {
	for field, value := range settings.Fields() {
		if tag := field.Tag; field.Anonymous && tag == "" {
			doc.readFields(o, value)
		} else if tag.Get("key") != "" {
			k := doc.readField(o, tag, value).doc(tag.Get("doc")).otherwise(tag.Get("otherwise"))
			if allowed := tag.Get("required"); allowed != "" {
				k.required(allowed)
			}
		}
	}
}

func (doc *draft) readField(o *object, tag reflect.StructTag, value reflect.Value) *key {
	name, most := tag.Get("key"), maxList
	if value.Kind() == reflect.Slice && tag.Get("max") != "" {
		most = tagValue[int](tag, "max")
	}
	switch into := value.Addr().Interface().(type) {
	case *bool:
		return o.flag(name, into).orTag(tag)
	case *string:
		if words := tag.Get("words"); words != "" {
			return o.choice(name, into, strings.Split(words, ",")...).orTag(tag)
		}
		return o.text(name, into).orTag(tag)
	case *[]string:
		if words := tag.Get("words"); words != "" {
			return read(o, name, into, form{is: aWord, words: strings.Split(words, ","), list: most}, listOf(parseWord)).orTag(tag)
		}
		return o.texts(name, into, most).orTag(tag)
	case *int:
		return o.integer(name, into, tagValue[int](tag, "min"), tagValue[int](tag, "max")).orTag(tag)
	case *float64:
		return o.number(name, into, tagValue[float64](tag, "min"), tagValue[float64](tag, "max")).orTag(tag)
	case *time.Duration:
		return o.duration(name, into, tagValue[time.Duration](tag, "min"), tagValue[time.Duration](tag, "max")).orTag(tag)
	case *[]netip.Prefix:
		return o.networks(name, into).key
	case *map[string]string:
		return o.textMapping(name, into, tag.Get("item"))
	case *map[string][]string:
		return o.listMapping(name, into, tag.Get("item"))
	case *filter.Secret:
		k := o.text(name, &into.Name).check(federation.ValidName, "the name of a file in secrets.folder of edge.yaml, or of a secret: "+nameRule)
		if into.Name != "" {
			doc.secrets = append(doc.secrets, secretUse{into.Name, k.place()})
		}
		return k
	}
	switch t := value.Type(); {
	case t.Kind() == reflect.Struct:
		return o.section(name, "", func(o *object) { doc.readFields(o, value) })
	case t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Struct:
		return o.optional(name, "", func(o *object) {
			value.Set(reflect.New(t.Elem()))
			doc.readFields(o, value.Elem())
		})
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Struct:
		return mappings(o, name, new([]struct{}), most, func(_ *struct{}, o *object) {
			value.Set(reflect.Append(value, reflect.Zero(t.Elem())))
			doc.readFields(o, value.Index(value.Len()-1))
		})
	}
	panic(fmt.Sprintf("config: key %q has the unsupported type %s", name, value.Type()))
}

// textMapping reads a mapping from names that the user chooses to texts.
func (o *object) textMapping(name string, into *map[string]string, meaning string) *key {
	return o.optional(name, "", func(o *object) {
		*into = make(map[string]string)
		for _, name := range o.names("NAME") {
			var value string
			o.text(name, &value).required("text").doc(meaning)
			(*into)[name] = value
		}
	})
}

// listMapping is textMapping for lists of texts.
func (o *object) listMapping(name string, into *map[string][]string, meaning string) *key {
	return o.optional(name, "", func(o *object) {
		*into = make(map[string][]string)
		for _, name := range o.names("NAME") {
			var values []string
			o.texts(name, &values, maxList).required("a list").doc(meaning)
			(*into)[name] = values
		}
	})
}

// orTag sets the default from a struct tag, if there is one.
func (k typedKey[T]) orTag(tag reflect.StructTag) *key {
	if tag.Get("default") == "" {
		return k.key
	}
	return k.or(tagValue[T](tag, "default"))
}

// tagValue parses a struct tag as YAML. The test of REFERENCE.md finds invalid ones.
func tagValue[T any](tag reflect.StructTag, name string) (value T) {
	if err := yaml.Unmarshal([]byte(tag.Get(name)), &value); err != nil {
		panic(fmt.Sprintf("config: tag %s of key %q: %v", name, tag.Get("key"), err))
	}
	return value
}

// loadSecrets returns a copy of tagged settings in which each [filter.Secret] has its value.
func loadSecrets[T any](settings T, values map[string]string) T {
	return withValues(reflect.ValueOf(settings), values).Interface().(T)
}

func withValues(v reflect.Value, values map[string]string) reflect.Value {
	next := reflect.New(v.Type()).Elem()
	next.Set(v)
	switch secret, isSecret := next.Addr().Interface().(*filter.Secret); {
	case isSecret:
		secret.Value, secret.Loaded = values[secret.Name]
	case v.Kind() == reflect.Struct:
		for field, value := range next.Fields() {
			if field.IsExported() && (field.Anonymous || field.Tag.Get("key") != "") {
				value.Set(withValues(value, values))
			}
		}
	case v.Kind() == reflect.Pointer && !v.IsNil():
		next.Set(withValues(v.Elem(), values).Addr())
	case v.Kind() == reflect.Slice && v.Len() > 0 && v.Type().Elem().Kind() == reflect.Struct:
		next.Set(reflect.MakeSlice(v.Type(), v.Len(), v.Len()))
		for i := range v.Len() {
			next.Index(i).Set(withValues(v.Index(i), values))
		}
	}
	return next
}
