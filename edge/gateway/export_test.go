package gateway

import (
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
)

// FilterRequest returns the state that filters see of an exchange.
func FilterRequest(x *exchange.Exchange) *filter.Request { return &x.State.(*activeRequest).Request }
