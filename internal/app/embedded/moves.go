package embedded

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// A member registers a new peer URL through Raft, so members that have all moved cannot find each other
// to do that. pghad readdress therefore gives each member the new URLs of the others, which it uses
// only to open its connections. Raft's data is not edited, and the new URLs are registered as usual.

// movesFile holds the moves until the store has registered all of them.
const movesFile = "moves.json"

// Move is the change of one member's peer URL.
type Move struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// SaveMoves saves the moves, by node name, for the next start of this node's member.
func SaveMoves(cfg *config.Config, moves map[string]Move) error {
	if there, err := hasData(cfg.DCS.Embedded.DataDir); !there { // Such a member uses its configuration.
		return err
	}
	if err := writeForMember(cfg, movesFile, stored.Encode(moves)); err != nil {
		return fmt.Errorf("could not save the new addresses of the embedded etcd: %w", err)
	}
	return nil
}

// PendingMoves returns the saved moves, or nil once the store has registered all of them.
func PendingMoves(cfg *config.Config) (map[string]Move, error) {
	moves, _, err := host.StateFile[map[string]Move]{Path: filepath.Join(cfg.DCS.Embedded.DataDir, movesFile)}.Read()
	return moves, err
}

// followMoves connects to the new peer URLs of the members that have yet to register them.
func followMoves(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer) error {
	moves, err := PendingMoves(cfg)
	if err != nil || len(moves) == 0 {
		return err
	}
	peers, err := transportOf(server)
	if err != nil {
		return err
	}
	// This repeats, because replaying the log or installing a snapshot resets the transport's URLs.
	for {
		isCurrent := isClosed(server.ReadyNotify()) // Until then, the list may be from before an earlier move.
		pending := false
		for _, m := range server.Cluster().Members() {
			// A member that has any other URL by now was moved or replaced again.
			if move, moved := moves[m.Name]; moved && slices.Contains(m.PeerURLs, move.From) {
				pending = true
				peers.UpdatePeer(m.ID, []string{move.To})
			}
		}
		if isCurrent && !pending {
			return durable.Remove(filepath.Join(cfg.DCS.Embedded.DataDir, movesFile))
		}
		if timectx.Pause(ctx, pollInterval) != nil {
			return nil //nolint:nilerr // the next start continues
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// transportOf returns the server's connections to its peers, for which etcd has no accessor. A program
// that embeds the agent may use another version of etcd, so a missing field is an error.
func transportOf(server *etcdserver.EtcdServer) (rafthttp.Transporter, error) {
	field := reflect.ValueOf(server).Elem().FieldByName("r")
	if field.Kind() == reflect.Struct {
		field = field.FieldByName("transport")
	}
	if !field.IsValid() || field.Type() != reflect.TypeFor[rafthttp.Transporter]() {
		return nil, errors.New("this version of etcd is not supported")
	}
	return *(*rafthttp.Transporter)(field.Addr().UnsafePointer()), nil
}
