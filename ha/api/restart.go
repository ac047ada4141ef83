package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// ServerKeeper performs operations on the node's own PostgreSQL server. *ha.Node implements it.
type ServerKeeper interface {
	Restart(ctx context.Context, req ha.RestartRequest) error
	CancelRestart(ctx context.Context) error
	Reinitialize(ctx context.Context, req ha.ReinitializeRequest) error
}

// restartBody is the request body of /restart.
type restartBody struct {
	Schedule string `json:"schedule"`
	Role     string `json:"role"`
	Version  string `json:"postgres_version"`
	Timeout  any    `json:"timeout"` // a number of seconds, or a string with a unit
	Pending  bool   `json:"restart_pending"`
}

// restartTimeout is the default time to wait for a restart.
const restartTimeout = 5 * time.Minute

// restart serves POST /restart.
func (h *Handler) restart(ctx context.Context, o httpcommand.Request) (httpcommand.Result, error) {
	var body restartBody
	if err := o.Decode(&body); err != nil {
		return httpcommand.Result{}, err
	}
	req := ha.RestartRequest{Role: body.Role, Pending: body.Pending}
	if req.Role != "" && req.Role != "primary" && req.Role != "replica" {
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusBadRequest, "invalid role %.40q: expected primary or replica", req.Role)
	}
	var err error
	if req.OlderThan, err = readVersion(body.Version); err != nil {
		return httpcommand.Result{}, err
	}
	limit, err := readTimeoutValue(body.Timeout)
	if err != nil {
		return httpcommand.Result{}, err
	}
	if body.Schedule != "" {
		if req.At, err = parseScheduleTime("schedule", body.Schedule, h.cfg.Wall()); err != nil {
			return httpcommand.Result{}, err
		}
	}
	ctx, cancel := timectx.With(ctx, h.cfg.Clock, limit, "waiting for the restart")
	defer cancel()
	err = h.cfg.Server.Restart(ctx, req)
	switch {
	case errors.Is(err, ha.ErrRestartScheduled):
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusConflict, "%v", err)
	case err != nil:
		return httpcommand.Result{}, markUnfinished(err)
	case !req.At.IsZero():
		return httpcommand.Accepted(message{"Restart scheduled"}), nil
	}
	return httpcommand.OK(message{"restarted successfully"}), nil
}

// markUnfinished reports ha.ErrUnfinished as an unknown outcome. Other errors are unchanged.
func markUnfinished(err error) error {
	if errors.Is(err, ha.ErrUnfinished) {
		return &httpcommand.Error{
			Status:  http.StatusServiceUnavailable,
			Outcome: httpcommand.Unknown,
			Text:    err.Error(),
			Err:     err,
		}
	}
	return err
}

// cancelRestart serves DELETE /restart.
func (h *Handler) cancelRestart(ctx context.Context, _ httpcommand.Request) (httpcommand.Result, error) {
	ctx, cancel := timectx.With(ctx, h.cfg.Clock, configTimeout, "canceling the restart")
	defer cancel()
	err := h.cfg.Server.CancelRestart(ctx)
	if errors.Is(err, ha.ErrNoRestartScheduled) {
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusNotFound, "%v", ha.ErrNoRestartScheduled)
	}
	if err != nil {
		return httpcommand.Result{}, markUnfinished(err)
	}
	return httpcommand.OK(message{"scheduled restart deleted"}), nil
}

// readVersion parses a PostgreSQL version, either dotted (15.18, 9.6.24) or numeric (150018).
func readVersion(text string) (int, error) {
	wrong := httpcommand.Refuse(http.StatusBadRequest, "invalid postgres_version %.40q; use a format like 15.18", text)
	if text == "" {
		return 0, nil
	}
	var parts []int
	for part := range strings.SplitSeq(text, ".") {
		number, err := strconv.Atoi(part)
		if err != nil || number < 0 || number > 999999 {
			return 0, wrong
		}
		parts = append(parts, number)
	}
	major := parts[0]
	// Since PostgreSQL 10, a version has two parts instead of three.
	isModern := major >= 10 && major < 100
	switch len(parts) {
	case 1:
		if major >= 90000 { // the numeric form
			return major, nil
		}
		if isModern {
			return major * 10000, nil
		}
	case 2:
		if isModern && parts[1] < 10000 {
			return major*10000 + parts[1], nil
		}
	case 3:
		if major < 10 && parts[1] < 100 && parts[2] < 100 {
			return major*10000 + parts[1]*100 + parts[2], nil
		}
	}
	return 0, wrong
}

// readTimeoutValue parses the timeout of a restart request.
func readTimeoutValue(value any) (time.Duration, error) {
	text := fmt.Sprint(value)
	if value == nil {
		return restartTimeout, nil
	}
	if _, err := strconv.ParseFloat(text, 64); err == nil {
		text += "s"
	}
	limit, err := time.ParseDuration(strings.ReplaceAll(text, " ", ""))
	if err != nil || limit <= 0 || limit > 24*time.Hour {
		return 0, httpcommand.Refuse(http.StatusBadRequest, "invalid timeout %.40q: expected a positive duration of at most 24h, in seconds or with a unit such as 2m", text)
	}
	return limit, nil
}

// reinitializeBody is the request body of /reinitialize.
type reinitializeBody struct {
	Force       bool `json:"force"` // accepted for compatibility and ignored; see ha.Node.Reinitialize
	FromLeader  bool `json:"from_leader"`
	WithoutCopy bool `json:"without_copy"`
}

// reinitialize serves POST /reinitialize.
func (h *Handler) reinitialize(ctx context.Context, o httpcommand.Request) (httpcommand.Result, error) {
	var body reinitializeBody
	if err := o.Decode(&body); err != nil {
		return httpcommand.Result{}, err
	}
	ctx, cancel := timectx.With(ctx, h.cfg.Clock, restartTimeout, "waiting for the re-clone to start")
	defer cancel()
	req := ha.ReinitializeRequest{FromLeader: body.FromLeader, WithoutCopy: body.WithoutCopy}
	err := h.cfg.Server.Reinitialize(ctx, req)
	if errors.Is(err, admin.ErrRefused) && errors.Is(err, pg.ErrDiskFull) {
		return httpcommand.Result{}, httpcommand.Refuse(http.StatusInsufficientStorage, "%v", err)
	}
	if err != nil {
		return httpcommand.Result{}, markUnfinished(err)
	}
	return httpcommand.OK(message{"reinitialize started"}), nil
}

// reload serves POST /reload.
func (h *Handler) reload(_ context.Context, o httpcommand.Request) (httpcommand.Result, error) {
	if err := o.Decode(&struct{}{}); err != nil {
		return httpcommand.Result{}, err
	}
	if h.cfg.CheckReload != nil {
		if err := h.cfg.CheckReload(); err != nil {
			return httpcommand.Result{}, httpcommand.Refuse(http.StatusServiceUnavailable, "could not reload the configuration: %v", err)
		}
	}
	h.cfg.Reload()
	return httpcommand.Accepted(message{"reload scheduled"}), nil
}
