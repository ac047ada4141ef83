package api

import (
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// pauseKey is the key in /config through which Patroni's tools read and change maintenance mode. It
// is not part of the cluster configuration.
const pauseKey = "pause"

// pauseTimeout limits how long a response waits for maintenance mode to start or end.
const pauseTimeout = 5 * time.Second

// configBody is the body of a request that changes /config.
type configBody struct {
	rest  []byte // the body without pauseKey, for the ConfigRules
	pause *bool  // nil if the body has no pauseKey
	alone bool   // pauseKey is the only key
}

// readConfigBody separates pauseKey from the rest of the body, which the ConfigRules validate.
func readConfigBody(body []byte) (configBody, error) {
	var keys map[string]json.RawMessage
	if json.Unmarshal(body, &keys) != nil {
		return configBody{rest: body}, nil //nolint:nilerr // the ConfigRules report the error
	}
	value, says := keys[pauseKey]
	if !says {
		return configBody{rest: body}, nil
	}
	var on bool // null means false
	if json.Unmarshal(value, &on) != nil {
		return configBody{}, httpcommand.Refuse(http.StatusBadRequest, "%s: expected true, false or null", pauseKey)
	}
	delete(keys, pauseKey)
	return configBody{rest: stored.Encode(keys), pause: &on, alone: len(keys) == 0}, nil
}

// pause turns maintenance mode on or off.
func (h *Handler) pause(ctx context.Context, on bool, by string) (httpcommand.Result, error) {
	requestCtx, cancel := h.request(ctx, configTimeout, "changing maintenance mode")
	defer cancel()
	var err error
	if on {
		err = h.cfg.Operator.EnableMaintenance(requestCtx, by)
	} else {
		err = h.cfg.Operator.DisableMaintenance(requestCtx)
	}
	if err != nil {
		return httpcommand.Result{}, err
	}
	// The request is stored. Wait briefly so that the client's next read is likely to see the
	// change.
	waitCtx, cancel := timectx.With(ctx, h.cfg.Clock, pauseTimeout, "waiting for maintenance mode to change")
	defer cancel()
	_ = h.cfg.Operator.AwaitPause(waitCtx, on)
	view, err := h.cfg.Operator.Config(requestCtx)
	if err != nil {
		return httpcommand.OK(configWith(record.Config{}, on)), nil
	}
	return httpcommand.OK(configWith(view.Record.Value, on)), nil
}

// configWith returns the values of the cluster configuration, adding pauseKey in maintenance mode.
func configWith(config record.Config, maintenance bool) map[string]json.RawMessage {
	values := valuesOf(config)
	if maintenance {
		values = maps.Clone(values)
		values[pauseKey] = json.RawMessage("true")
	}
	return values
}
