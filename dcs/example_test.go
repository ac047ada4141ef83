package dcs_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

// When two nodes update a key based on the same revision, only the first succeeds.
func ExampleCompareAndSwap() {
	ctx := context.Background()
	cluster := memory.New(memory.Config{})
	defer cluster.Close()
	a, b := cluster.Client("a"), cluster.Client("b")

	rev, err := dcs.Create(ctx, a, "/service/main/config", []byte("ttl: 10"), "")
	if err != nil {
		fmt.Println(err)
		return
	}
	if _, err := dcs.CompareAndSwap(ctx, b, "/service/main/config", rev, []byte("ttl: 20"), ""); err != nil {
		fmt.Println(err)
		return
	}
	_, err = dcs.CompareAndSwap(ctx, a, "/service/main/config", rev, []byte("ttl: 30"), "")
	fmt.Println("a conflicts:", errors.Is(err, dcs.ErrConflict))
	// Output: a conflicts: true
}

// A key that is bound to a session is deleted with it. The holder guards its other writes with the
// key's creation revision, so a former holder cannot write.
func ExampleHeld() {
	ctx := context.Background()
	cluster := memory.New(memory.Config{})
	defer cluster.Close()
	store := cluster.Client("a")

	session, err := store.NewSession(ctx, 10*time.Second)
	if err != nil {
		fmt.Println(err)
		return
	}
	token, err := dcs.Create(ctx, store, "/service/main/leader", []byte("a"), session.ID())
	if err != nil {
		fmt.Println(err)
		return
	}
	write := dcs.Txn{
		If:   []dcs.Guard{dcs.Held("/service/main/leader", token)},
		Then: []dcs.Op{{Key: "/service/main/timeline", Value: []byte("3")}},
	}
	_, err = store.Commit(ctx, write)
	fmt.Println("as the holder:", err)

	cluster.Expire(session.ID())
	_, err = store.Commit(ctx, write)
	fmt.Println("as a former holder:", errors.Is(err, dcs.ErrConflict))
	// Output:
	// as the holder: <nil>
	// as a former holder: true
}

// Every store provides linearizable reads, guarded transactions and watches.
func ExampleStore() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	cluster := memory.New(memory.Config{})
	defer cluster.Close()
	store := cluster.Client("a") // or etcd.Open, zk.Open

	_, err := store.Get(ctx, "/service/main/quorum")
	fmt.Println("absent:", errors.Is(err, dcs.ErrNotFound))

	updates := store.Watch(ctx, "/service/main/")
	<-updates // the initial state is empty

	// The transaction is atomic.
	_, err = store.Commit(ctx, dcs.Txn{
		If: []dcs.Guard{{Key: "/service/main/quorum", Absent: true}},
		Then: []dcs.Op{
			{Key: "/service/main/quorum", Value: []byte("b")},
			{Key: "/service/main/timeline", Value: []byte("1")},
		},
	})
	fmt.Println("written:", err)
	fmt.Println("keys in the update:", len((<-updates).KVs)) // only a hint; read to be sure

	kvs, err := store.List(ctx, "/service/main/")
	for _, kv := range kvs {
		fmt.Printf("%s = %s\n", kv.Key, kv.Value)
	}
	fmt.Println(err)
	// Output:
	// absent: true
	// written: <nil>
	// keys in the update: 2
	// /service/main/quorum = b
	// /service/main/timeline = 1
	// <nil>
}
