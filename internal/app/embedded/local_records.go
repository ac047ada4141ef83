package embedded

import (
	"context"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

// localRecords reads the cluster's records from the local member, which may be behind.
type localRecords struct {
	server *etcdserver.EtcdServer
	reader *stored.Reader // Without its cache, every read would decode the whole history.
}

func newLocalRecords(cfg *config.Config, server *etcdserver.EtcdServer) localRecords {
	keys, _ := record.NewKeys(cfg.Namespace, cfg.Cluster) // The configuration has been validated.
	return localRecords{server: server, reader: stored.NewReader(keys)}
}

// read returns the records, or none after an error.
func (l localRecords) read(ctx context.Context) stored.Cluster {
	prefix := l.reader.Keys().Prefix()
	found, err := l.server.KV().Range(ctx, []byte(prefix), []byte(prefix+"\xff"), mvcc.RangeOptions{})
	if err != nil {
		return stored.Cluster{}
	}
	var kvs []dcs.KV
	for i := range found.KVs {
		kvs = append(kvs, toKV(found.KVs[i]))
	}
	return l.reader.Parse(kvs)
}

// leader returns the node that holds the leader lock, or "".
func (l localRecords) leader(ctx context.Context) string {
	found, err := l.server.KV().Range(ctx, []byte(l.reader.Keys().Leader()), nil, mvcc.RangeOptions{})
	if err != nil || len(found.KVs) != 1 {
		return ""
	}
	return string(found.KVs[0].Value)
}

// certificates returns the record of that name, or the zero value after an error.
func (l localRecords) certificates(ctx context.Context) stored.Certificates {
	key := l.reader.Keys().Certificates()
	found, err := l.server.KV().Range(ctx, []byte(key), nil, mvcc.RangeOptions{})
	if err != nil || len(found.KVs) != 1 {
		return stored.Certificates{}
	}
	value, _ := stored.Decode[stored.Certificates](key, found.KVs[0].Value) // The agent reports the error.
	return value
}
