package config

import (
	"math"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// oldNames maps keys to the names they had in earlier versions. An old name is rejected
// with a message that gives the new one. Only the last good documents may still use it:
// an earlier version saved them, and an upgraded edge must be able to start from them.
var oldNames = map[string]string{
	// documents
	"half_open_requests":        "trials",
	"hash_balance_factor":       "load_bound",
	"max_requests_per_endpoint": "max_requests",
	"max_requests_per_service":  "max_service_requests",
	"request":                   "total",
	"response_header":           "head",
	"retry_on":                  "on",
	// edge.yaml
	"check_interval":                    "heartbeat",
	"consecutive_checks":                "misses",
	"consecutive_connect_failures":      "connect_failures",
	"consecutive_gateway_failures":      "gateway_failures",
	"failure_percentage_request_volume": "window_minimum",
	"failure_percentage_threshold":      "window_percent",
	"max_header_bytes":                  "head_bytes",
	"max_headers":                       "fields",
	"outlier_detection":                 "ejection",
	"read_header":                       "head",
	"step_interval":                     "step_every",
	"unhealthy_threshold":               "failures",
}

// checkOldName handles the old name of a key, if the mapping uses it.
func (o *object) checkOldName(name string) {
	old := oldNames[name]
	e := o.entries[old]
	if old == "" || e == nil || o.userKeys {
		return
	}
	value, allowed := resolve(e.value), name
	if factor, err := strconv.ParseFloat(value.Value, 64); err == nil && old == "load_bound" {
		value = &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!int", Value: strconv.Itoa(int(math.Round(100 * factor))), Line: value.Line}
		allowed += ": " + value.Value + " (a percentage)"
	}
	if o.d.acceptOldNames {
		e.value, o.entries[name] = value, e
		return
	}
	o.rejectName(old, old+", which was renamed", allowed)
}

// parseProbe is parseWord for the key probe, whose value tcp used to be connect.
func parseProbe(k *key, f form) (string, bool) {
	if k.node.Value == "connect" {
		return "tcp", k.expect(k.d.acceptOldNames, "tcp, the new name of connect")
	}
	return parseWord(k, f)
}
