package slots_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/pg"
)

// story simulates the slots of node a, which is on timeline 2. See testdata/stories.
type story struct {
	state slots.State
	view  slots.View
	fails error // the error from creating slots
}

// TestStories runs testdata/stories/*.txt. The command "node" runs one step. If the slots are
// updated, the indented line after it shows the reason and the resulting slots.
func TestStories(t *testing.T) {
	t.Parallel()
	script.Stories(t, "testdata/stories/*.txt", func(t *testing.T) func([]string) string {
		t.Helper()
		s := &story{view: slots.View{
			Now: time.Unix(0, 0), Every: 3 * time.Second, Name: "a",
			Server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary, Timeline: 2, Generation: 1, SlotsFrom: map[string]pg.LSN{}},
		}}
		return func(words []string) string {
			output, err := s.execute(words)
			require.NoError(t, err, words)
			return output
		}
	})
}

// execute runs one command and returns its output.
func (s *story) execute(words []string) (string, error) {
	v, rest := &s.view, strings.Join(words[1:], " ")
	switch words[0] {
	case "node":
		return s.step(), nil
	case "after":
		passed, err := time.ParseDuration(rest)
		v.Now = v.Now.Add(passed)
		return "", err
	case "restarts":
		v.Server.Generation++
	case "primary":
		v.Server.Role = pg.RolePrimary
	case "standby":
		v.Server.Role = pg.RoleStandby
	case "holds": // NODE TIMELINE LSN
		return "", s.holds(words[1], words[2], words[3])
	case "silent":
		v.Records.Members = slices.DeleteFunc(v.Records.Members, func(h stored.Host) bool { return h.Name == rest })
	case "recorded": // the members of the quorum
		v.Records.Quorum.Value.Members = nil
		for _, node := range words[1:] {
			v.Records.Quorum.Value.Members = append(v.Records.Quorum.Value.Members, quorum.Member{Node: node, Incarnation: "1"})
		}
	case "removed": // by an operator
		v.Records.Removals = words[1:]
	case "patroni-left": // the names of slots
		for _, name := range words[1:] {
			v.Server.Slots, v.Server.SlotsFrom[name] = append(v.Server.Slots, name), 0x100
		}
	case "adopted":
		v.Adopted = true
	case "leader":
		v.Records.Leader.Holder = rest
	case "streams": // NODE
		member := &v.Records.Members[slices.IndexFunc(v.Records.Members, func(h stored.Host) bool { return h.Name == rest })].Value
		member.State, member.Incarnation = "streaming", "1"
	case "loses-wal": // SLOT
		v.Server.SlotsFrom[rest] = 0
	case "settings": // NAME TYPE
		slot, err := pg.ParseSlot(words[1], strings.Join(words[2:], " "))
		v.Wanted = append(v.Wanted, slot)
		return "", err
	case "leader-keeps": // SLOT LSN
		at, err := pg.ParseLSN(words[2])
		v.Records.Status.Value.Gate, v.Records.Status.Value.Slots = "open", map[string]pg.LSN{words[1]: at}
		return "", err
	case "server": // "works", or the error from creating slots
		if s.fails = errors.New(rest); rest == "works" {
			s.fails = nil
		}
	default:
		return "", errors.New("unknown command")
	}
	return "", nil
}

func (s *story) holds(node, timeline, lsn string) error {
	member := stored.Member{}
	if _, err := fmt.Sscan(timeline, &member.Timeline); err != nil {
		return err
	}
	at, err := pg.ParseLSN(lsn)
	member.XlogLSN = uint64(at)
	s.view.Records.Members = slices.DeleteFunc(s.view.Records.Members, func(h stored.Host) bool { return h.Name == node })
	s.view.Records.Members = append(s.view.Records.Members, stored.Host{Name: node, Rec: record.Rec[stored.Member]{Value: member}})
	return err
}

// step applies one plan to the server. A new slot retains WAL from 0/100.
func (s *story) step() string {
	plan, server := s.state.Step(s.view), &s.view.Server
	if plan.Why == "" {
		return ""
	}
	s.state.Applied(s.view, s.fails)
	if s.fails != nil {
		return plan.Why + ": " + s.fails.Error()
	}
	for _, slot := range plan.Slots {
		if from := server.SlotsFrom[slot.Name]; slot.Absent {
			delete(server.SlotsFrom, slot.Name)
		} else {
			server.SlotsFrom[slot.Name] = max(from, slot.Advance, 0x100)
		}
	}
	server.Slots = slices.Sorted(maps.Keys(server.SlotsFrom))
	var output strings.Builder
	fmt.Fprintf(&output, "%s:", plan.Why)
	for _, name := range server.Slots {
		fmt.Fprintf(&output, " %s from %s", name, server.SlotsFrom[name])
	}
	return output.String()
}

// TestSiteSlot verifies that the slot for the other site retains WAL only from a promotion until the site
// is removed.
func TestSiteSlot(t *testing.T) {
	t.Parallel()
	view := slots.View{
		Name:   "a",
		Wanted: []pg.Slot{{Name: stored.SiteSlot}, {Name: "backup"}},
		Server: pg.Status{Health: pg.HealthAlive, Role: pg.RoleStandby, Replayed: 900},
	}
	view.Records.Status.Value.Slots = map[string]pg.LSN{stored.SiteSlot: 100, "backup": 200}
	view.Records.Quorum.Value.Standby = &stored.Standby{}
	require.Equal(t, []pg.Slot{{Name: stored.SiteSlot, Advance: 900}, {Name: "backup", Advance: 200}}, new(slots.State).Step(view).Slots)
	view.Records.Quorum.Value.Standby = nil
	require.Equal(t, []pg.Slot{{Name: stored.SiteSlot, Advance: 100}, {Name: "backup", Advance: 200}}, new(slots.State).Step(view).Slots)
	view.Wanted, view.Server.Slots = nil, []string{stored.SiteSlot}
	require.Equal(t, []pg.Slot{{Name: stored.SiteSlot, Absent: true}}, new(slots.State).Step(view).Slots)
}
