package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/stored"
)

// ConfigRules computes the new cluster configuration from a request body, which is a JSON object.
// For PATCH, the result is the current values merged with the body, where null removes a value. For
// PUT, replace is true and the result contains only the values in the body. An error is sent to the
// client, and nothing is written.
type ConfigRules func(now record.Config, body []byte, replace bool) (map[string]json.RawMessage, error)

// mergeConfig is a ConfigRules function that accepts any key. It merges objects recursively.
func mergeConfig(now record.Config, body []byte, replace bool) (map[string]json.RawMessage, error) {
	var change map[string]json.RawMessage
	if err := json.Unmarshal(body, &change); err != nil {
		return nil, fmt.Errorf("invalid JSON: %w", err)
	}
	if change == nil {
		return nil, errors.New("the request body must be a JSON object")
	}
	if replace {
		return merged(nil, change), nil
	}
	return merged(now.Values, change), nil
}

func merged(values, change map[string]json.RawMessage) map[string]json.RawMessage {
	after := make(map[string]json.RawMessage, len(values)+len(change))
	maps.Copy(after, values)
	for name, value := range change {
		var inner, before map[string]json.RawMessage
		switch {
		case string(value) == "null":
			delete(after, name)
		case json.Unmarshal(value, &inner) == nil: // the value is an object
			_ = json.Unmarshal(after[name], &before) // a non-object is replaced
			after[name] = stored.Encode(merged(before, inner))
		default:
			after[name] = value
		}
	}
	return after
}

// configTries is the number of attempts to write a change that conflicts with concurrent changes.
const configTries = 3

// configTimeout limits a configuration write, which takes a few store requests.
const configTimeout = 20 * time.Second

// writeConfig returns the handler that patches or replaces the cluster configuration.
func (h *Handler) writeConfig(replace bool) http.HandlerFunc {
	rules := h.cfg.ConfigRules
	if rules == nil {
		rules = mergeConfig
	}
	execute := func(ctx context.Context, o httpcommand.Request, mayChangeAccess bool) (httpcommand.Result, error) {
		body, err := readConfigBody(o.Body)
		if err != nil {
			return httpcommand.Result{}, err
		}
		if body.alone && !replace {
			return h.pause(ctx, *body.pause, o.By)
		}
		ctx, cancel := h.request(ctx, configTimeout, "writing the configuration")
		defer cancel()
		maintenance, err := h.cfg.Operator.Maintenance(ctx)
		if err != nil {
			return httpcommand.Result{}, err
		}
		if body.pause != nil && *body.pause != maintenance.On() {
			return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "%s is currently %t; to change it, send a PATCH with no other keys", pauseKey, maintenance.On())
		}
		// Refuse a change that the node would not apply. A program that supplies its own
		// ConfigRules is assumed to apply the configuration itself.
		if node, is := h.cfg.Promiser.(*ha.Node); is && h.cfg.ConfigRules == nil && !node.AppliesConfig() {
			return httpcommand.Result{}, httpcommand.Refuse(http.StatusConflict,
				"this agent does not apply cluster-wide settings; its program must handle ha.Events.Config or use package agent")
		}
		for try := 1; ; try++ {
			view, err := h.cfg.Operator.Config(ctx)
			if err != nil {
				return httpcommand.Result{}, err
			}
			if view.Err != nil && !replace {
				return httpcommand.Result{}, httpcommand.Refuse(http.StatusConflict, "the current configuration is unreadable; replace it with PUT: %v", view.Err)
			}
			values, err := rules(view.Record.Value, body.rest, replace)
			if err != nil {
				return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "%v", err)
			}
			if !mayChangeAccess && !exposure.SameAccess(view.Record.Value.Values, values) {
				return httpcommand.Result{}, httpcommand.Refuse(http.StatusForbidden,
					"changing %s from another host requires TLS, unless this node has trusted_network set", exposure.AccessKeys)
			}
			wrote, err := h.cfg.Operator.WriteConfig(ctx, view, values, o.By)
			if err == nil {
				return httpcommand.OK(configWith(wrote, maintenance.On())), nil
			}
			if !errors.Is(err, dcs.ErrConflict) || try == configTries {
				return httpcommand.Result{}, err
			}
		}
	}
	return func(w http.ResponseWriter, r *http.Request) {
		command := h.commandRoute(http.StatusConflict, func(ctx context.Context, o httpcommand.Request) (httpcommand.Result, error) {
			return execute(ctx, o, h.cfg.Credentials.mayChangeAccess(r))
		})
		command.MaxBody = maxConfig
		command.ServeHTTP(w, r)
	}
}

// valuesOf returns the values of a configuration as a non-nil map.
func valuesOf(config record.Config) map[string]json.RawMessage {
	if config.Values == nil {
		return map[string]json.RawMessage{}
	}
	return config.Values
}
