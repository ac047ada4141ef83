package lock_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
)

// Two nodes compete for the same lock. The holder guards its writes with the fencing token, so the
// store rejects them once another node holds the lock, regardless of clocks.
func ExampleLocker() {
	cluster := memory.New(memory.Config{}) // use dcs/etcd or dcs/zk in production
	defer cluster.Close()
	ctx := context.Background()

	locker := func(name string) *lock.Locker {
		l, err := lock.NewLocker(lock.LockerConfig{Store: cluster.Client(name)})
		if err != nil {
			log.Fatal(err)
		}
		return l
	}
	a, b := locker("a"), locker("b")
	defer a.Close(ctx) //nolint:errcheck // example code
	defer b.Close(ctx) //nolint:errcheck // example code

	lease, err := a.TryAcquire(ctx, "/service/demo/leader", []byte("a"))
	fmt.Println("a:", err)

	_, err = b.TryAcquire(ctx, "/service/demo/leader", []byte("b"))
	var held *lock.HeldError
	fmt.Println("b:", errors.As(err, &held), "the holder is", string(held.Holder.Value))

	write := func(ls *lock.Lease, value string) error {
		if err := ls.Check(); err != nil { // check immediately before acting
			return err
		}
		_, err := cluster.Client("any").Commit(ctx, dcs.Txn{
			If:   []dcs.Guard{ls.Guard()},
			Then: []dcs.Op{{Key: "/service/demo/timeline", Value: []byte(value)}},
		})
		return err
	}
	fmt.Println("a writes:", write(lease, "1"))

	_ = lease.Release(ctx)
	next, err := b.TryAcquire(ctx, "/service/demo/leader", []byte("b"))
	fmt.Println("b:", err, "with a greater token:", next.Token() > lease.Token())
	fmt.Println("a writes:", write(lease, "2"))

	// Output:
	// a: <nil>
	// b: true the holder is a
	// a writes: <nil>
	// b: <nil> with a greater token: true
	// a writes: lock /service/demo/leader: lease released
}

// Hold runs a function while the lock is held, and releases the lock only after the function
// returns.
func ExampleLocker_Hold() {
	cluster := memory.New(memory.Config{})
	l, err := lock.NewLocker(lock.LockerConfig{Store: cluster.Client("a")})
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	defer l.Close(context.Background()) //nolint:errcheck // example code

	ctx, cancel := context.WithCancel(context.Background())
	err = l.Hold(ctx, "/service/demo/leader", []byte("a"), func(ctx context.Context, ls *lock.Lease) error {
		fmt.Println("leading")
		cancel() // request a shutdown
		<-ctx.Done()
		fmt.Println("still held:", ls.Check() == nil)
		return nil
	})
	_, free := l.Holder(context.Background(), "/service/demo/leader")
	fmt.Println(err, "and free:", errors.Is(free, dcs.ErrNotFound))

	// Output:
	// leading
	// still held: true
	// <nil> and free: true
}

// Run keeps a job running on one instance of a service at a time. It returns when its context is
// canceled or the job finishes.
func ExampleLocker_Run() {
	cluster := memory.New(memory.Config{})
	l, err := lock.NewLocker(lock.LockerConfig{Store: cluster.Client("a")})
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	defer l.Close(context.Background()) //nolint:errcheck // example code

	err = l.Run(context.Background(), "/jobs/nightly", []byte("a"), func(_ context.Context, lease *lock.Lease) error {
		fmt.Println("working with a token:", lease.Token() > 0)
		return nil
	})
	fmt.Println(err)

	// Output:
	// working with a token: true
	// <nil>
}
