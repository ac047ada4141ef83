package main

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// stopper cancels a context at the first line of output.
type stopper context.CancelFunc

func (s stopper) Write(p []byte) (int, error) {
	s()
	return len(p), nil
}

// TestRun runs the example on a server without an agent. A trigger terminates the session during the
// first commit.
func TestRun(t *testing.T) {
	t.Parallel()
	server := testbed.StartPostgres(t, nil)
	_, err := server.Query(t.Context(), `CREATE TABLE orders (id bigserial PRIMARY KEY, item text);
CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60); END$$;
CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION fail()`)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	url := fmt.Sprintf("postgresql://%s:%s@%s/postgres", server.Superuser, server.Password, server.Address())
	require.NoError(t, run(ctx, url, stopper(cancel)))
	ids, err := server.Query(t.Context(), "SELECT string_agg(id::text, ',') FROM orders")
	require.NoError(t, err)
	require.Equal(t, []string{"2"}, ids)
}
