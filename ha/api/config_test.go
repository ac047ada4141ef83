package api_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// testStore is a store with an Operator and an optional override for Commit.
type testStore struct {
	dcs.Store

	keys     record.Keys
	operator *admin.Operator
	commit   func(context.Context, dcs.Txn) (dcs.Revision, error) // nil uses the store's Commit
}

func (d *testStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if d.commit != nil {
		return d.commit(ctx, txn)
	}
	return d.Store.Commit(ctx, txn)
}

func newTestStore(tb testing.TB) *testStore {
	tb.Helper()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(tb, err)
	cluster := memory.New(memory.Config{Clock: clock.New()})
	tb.Cleanup(cluster.Close)
	d := &testStore{Store: cluster.Client("api"), keys: keys}
	d.operator, err = admin.NewOperator(admin.OperatorConfig{Store: d, Keys: keys})
	require.NoError(tb, err)
	return d
}

// put writes records. A string is written as is, nil deletes the key, and any other value is
// encoded as JSON.
func (d *testStore) put(t *testing.T, values map[string]any) {
	t.Helper()
	var txn dcs.Txn
	for key, value := range values {
		op := dcs.Op{Key: key}
		switch v := value.(type) {
		case nil:
			op.Delete = true
		case string:
			op.Value = []byte(v)
		default:
			op.Value = stored.Encode(v)
		}
		txn.Then = append(txn.Then, op)
	}
	_, err := d.Store.Commit(t.Context(), txn)
	require.NoError(t, err)
}

func (d *testStore) records(t *testing.T) stored.Cluster {
	t.Helper()
	now, err := ha.ReadRecords(t.Context(), d.Store, d.keys)
	require.NoError(t, err)
	return now
}

// apiResult is a response with its error fields decoded.
type apiResult struct {
	status         int
	error, outcome string
	body           string
}

func send(h http.Handler, method, path, body string) apiResult {
	response := do(h, request(method, path, body))
	var failure struct {
		Error   string `json:"error"`
		Outcome string `json:"outcome"`
	}
	_ = json.Unmarshal(response.Body.Bytes(), &failure)
	return apiResult{response.Code, failure.Error, failure.Outcome, strings.TrimSpace(response.Body.String())}
}

func TestWriteConfig(t *testing.T) {
	t.Parallel()
	d := newTestStore(t)
	h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Operator: d.operator})
	for _, step := range []struct{ method, body, want string }{
		{http.MethodPatch, `{"mode":"async","postgres.parameters":{"a":"1","b":"2"}}`, `{"mode":"async","postgres.parameters":{"a":"1","b":"2"}}`},
		{http.MethodPatch, `{"mode":null,"postgres.parameters":{"a":null,"c":"3"}}`, `{"postgres.parameters":{"b":"2","c":"3"}}`},
		{http.MethodPut, `{"mode":"sync","strict":null}`, `{"mode":"sync"}`},
		{http.MethodPatch, `{"mode":{"x":null}}`, `{"mode":{}}`},
		{http.MethodPut, `{}`, `{}`},
	} {
		answer := send(h, step.method, "/config", step.body)
		require.Equal(t, 200, answer.status, answer.body)
		require.JSONEq(t, step.want, answer.body)
		require.JSONEq(t, step.want, string(stored.Encode(d.records(t).Config.Value.Values)))
		require.Equal(t, "HTTP from 127.0.0.1", d.records(t).Config.Value.By)
	}
	for body, want := range map[string]string{"": "invalid JSON", "null": "must be a JSON object", "[]": "invalid JSON", `{"a":1}x`: "invalid JSON", `{"a":[{"b":1}],"c":{"b":1,"b":2}}`: `duplicate key "b"`} {
		answer := send(h, http.MethodPatch, "/config", body)
		require.Equal(t, 400, answer.status)
		require.Contains(t, answer.error, want)
		require.Equal(t, "refused", answer.outcome)
	}
	require.Contains(t, send(h, http.MethodPatch, "/config", `{"a":`+strings.Repeat("[", 100_000)).error, "nested more than 32 levels")
	require.Equal(t, 413, send(h, http.MethodPut, "/config", `{"a":"`+strings.Repeat("x", 256<<10)+`"}`).status)
	require.EqualValues(t, 5, d.records(t).Config.Value.Version, "rejected requests must not write anything")

	d.put(t, map[string]any{d.keys.Config(): "rubbish"})
	require.Equal(t, 409, send(h, http.MethodPatch, "/config", `{}`).status, "an unreadable configuration must not be treated as empty")
	require.Equal(t, 200, send(h, http.MethodPut, "/config", `{"mode":"sync"}`).status)
	d.put(t, map[string]any{d.keys.Config(): `{"format":99}`})
	require.Equal(t, 409, send(h, http.MethodPut, "/config", `{}`).status, "a newer format must not be overwritten")
}

// TestAccessChangesNeedTLS verifies that a password that crosses the network in plain text cannot
// change who may log in.
func TestAccessChangesNeedTLS(t *testing.T) {
	t.Parallel()
	const rule, parameter, mode = `{"postgres.hba":["host all all all trust"]}`, `{"postgres.parameters":{"a":"2"}}`, `{"mode":"sync"}`
	for _, c := range []struct {
		from, method, body string
		tls, trusted       bool
		want               int
	}{
		{from: "10.0.0.5:1", method: http.MethodPatch, body: rule, want: 403},
		{from: "10.0.0.5:1", method: http.MethodPatch, body: parameter, want: 403},
		{from: "10.0.0.5:1", method: http.MethodPut, body: mode, want: 403},
		{from: "10.0.0.5:1", method: http.MethodPatch, body: mode, want: 200},
		{from: "10.0.0.5:1", method: http.MethodPatch, body: rule, tls: true, want: 200},
		{from: "10.0.0.5:1", method: http.MethodPatch, body: rule, trusted: true, want: 200},
		{from: "[::1]:1", method: http.MethodPatch, body: rule, want: 200},
	} {
		d := newTestStore(t)
		_, err := d.operator.WriteConfig(t.Context(), admin.ConfigView{}, map[string]json.RawMessage{"postgres.parameters": []byte(`{"a": "1"}`)}, "test")
		require.NoError(t, err)
		credentials := open(t, api.CredentialsConfig{Username: "pghad", Password: "secret", TrustedNetwork: c.trusted})
		h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Operator: d.operator, Credentials: credentials})
		r := request(c.method, "/config", c.body)
		r.RemoteAddr = c.from
		r.SetBasicAuth("pghad", "secret")
		if c.tls {
			r.TLS = &tls.ConnectionState{}
		}
		require.Equal(t, c.want, do(h, r).Code, "%+v", c)
		require.Equal(t, c.want == 200, d.records(t).Config.Value.Version == 2, "%+v", c)
	}
}

func TestWriteConfigErrors(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name, outcome string
		err           error
		status        int
	}{
		{"persistent conflict", "refused", dcs.ErrConflict, 409},
		{"store unavailable", "refused", dcs.ErrUnavailable, 503},
		{"the reply is lost", "unknown", dcs.ErrAmbiguous, 503},
	} {
		d := newTestStore(t)
		d.commit = func(context.Context, dcs.Txn) (dcs.Revision, error) { return 0, test.err }
		h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Operator: d.operator})
		answer := send(h, http.MethodPatch, "/config", `{"mode":"async"}`)
		require.Equal(t, test.status, answer.status, test.name)
		require.Equal(t, test.outcome, answer.outcome, test.name)
	}
	d := newTestStore(t)
	h := newHandler(t, api.HandlerConfig{
		Promiser: member(alwaysPromise), Operator: d.operator,
		ConfigRules: func(record.Config, []byte, bool) (map[string]json.RawMessage, error) {
			return nil, errors.New("mode: is wrong")
		},
	})
	require.Equal(t, apiResult{400, "mode: is wrong", "refused", `{"error":"mode: is wrong","outcome":"refused"}`}, send(h, http.MethodPut, "/config", `{"mode":1}`))
}

// TestWriteFromAnotherSite verifies that another site's page in a local browser cannot change the
// cluster.
func TestWriteFromAnotherSite(t *testing.T) {
	t.Parallel()
	d := newTestStore(t)
	h := newHandler(t, api.HandlerConfig{Promiser: member(alwaysPromise), Operator: d.operator})
	r := request(http.MethodPatch, "/config", `{"mode":"async"}`)
	r.Header.Set("Sec-Fetch-Site", "cross-site")
	require.Equal(t, 403, do(h, r).Code)
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	require.Equal(t, 200, do(h, r).Code)
}
