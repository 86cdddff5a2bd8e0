package release

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

// watch runs a PromQL check at its interval until ctx ends or it aborts the release.
func (l *leader) watch(ctx context.Context, check rollout.Check) {
	for failures := 0; ; {
		values, err := l.query(ctx, check)
		result := evaluate(check, values, err)
		l.setResult(ctx, result)
		switch result.Outcome {
		case rollout.CheckPass:
			failures = 0
		case rollout.CheckFail:
			failures++
		case rollout.CheckHold: // an outage of Prometheus says nothing
		}
		if failures >= check.Failures && ctx.Err() == nil {
			l.sendResults()
			l.abort(l.state.Aborted(l.spec, l.cause(fmt.Sprintf("at %s, check %s failed: %s", formatPercent(l.state.Latest().Percent), check.Name, result.Detail)), rollout.RevokeNone))
			return
		}
		if !wait.Sleep(ctx, check.Interval) {
			return
		}
	}
}

// evaluate compares the values of a query with the check's bounds. NaN, as from 0/0, is no value.
func evaluate(check rollout.Check, values []float64, err error) rollout.CheckResult {
	result := func(outcome rollout.CheckOutcome, format string, args ...any) rollout.CheckResult {
		return rollout.CheckResult{Name: check.Name, Outcome: outcome, Detail: fmt.Sprintf(format, args...)}
	}
	if err != nil {
		return result(rollout.CheckHold, "%s", err)
	}
	lowest, highest := math.Inf(1), math.Inf(-1)
	for _, value := range values {
		if !math.IsNaN(value) {
			lowest, highest = min(lowest, value), max(highest, value)
		}
	}
	switch {
	case lowest > highest:
		return result(check.OnEmpty, "the query has no value (on_empty: %s)", check.OnEmpty)
	case check.Max != nil && highest > *check.Max:
		return result(rollout.CheckFail, "%.6g is above the maximum of %g", highest, *check.Max)
	case check.Min != nil && lowest < *check.Min:
		return result(rollout.CheckFail, "%.6g is below the minimum of %g", lowest, *check.Min)
	case lowest == highest:
		return result(rollout.CheckPass, "%.6g", lowest)
	}
	return result(rollout.CheckPass, "%.6g to %.6g", lowest, highest)
}

// query returns the values of an instant query.
func (l *leader) query(ctx context.Context, check rollout.Check) ([]float64, error) {
	target, err := url.JoinPath(check.URL, "api/v1/query")
	if err != nil {
		return nil, err
	}
	header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	if check.TokenSecret != "" {
		header.Set("Authorization", "Bearer "+l.secret(check.TokenSecret))
	}
	status, body, err := l.post(ctx, target, header, url.Values{"query": {check.Query}, "timeout": {strconv.FormatFloat(check.Timeout.Seconds(), 'f', -1, 64)}}.Encode(), check.Timeout)
	if err != nil {
		return nil, err
	}
	return parseQueryResponse(status, body)
}

// parseQueryResponse reads a vector or a scalar, as the HTTP API of Prometheus writes them.
func parseQueryResponse(status int, body []byte) (values []float64, err error) {
	var response struct {
		Status, ErrorType, Error string
		Data                     struct {
			ResultType string
			Result     json.RawMessage
		}
	}
	if json.Unmarshal(body, &response) != nil || response.Status != "success" && (response.Status != "error" || response.ErrorType == "") {
		return nil, fmt.Errorf("the answer has status %d, and is not one of Prometheus or is over 1 MiB", status)
	} else if response.Status == "error" {
		return nil, errors.New("the query was rejected: " + response.Error)
	}
	type sample struct{ Value [2]any } // time and value
	samples := make([]sample, 1)
	switch response.Data.ResultType {
	case "vector":
		err = json.Unmarshal(response.Data.Result, &samples)
	case "scalar":
		err = json.Unmarshal(response.Data.Result, &samples[0].Value)
	default:
		return nil, errors.New("the query must return an instant vector or a scalar")
	}
	for _, s := range samples {
		text, _ := s.Value[1].(string)
		value, notNumber := strconv.ParseFloat(strings.TrimSpace(text), 64)
		if err != nil || notNumber != nil {
			return nil, errors.New("the query must return numbers, not histograms")
		}
		values = append(values, value)
	}
	return values, nil
}
