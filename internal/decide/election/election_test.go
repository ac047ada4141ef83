package election_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/test/script"
	"github.com/pghad/pghad/pg"
)

// TestDecideScripts runs the cases of testdata/decide.txt.
func TestDecideScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/decide.txt", func(t *testing.T, body string) string {
		return election.Decide(view(t, body)).String()
	})
}

// TestOverrideScripts runs the cases of testdata/override.txt.
func TestOverrideScripts(t *testing.T) {
	t.Parallel()
	script.Cases(t, "testdata/override.txt", func(t *testing.T, body string) string {
		candidate, known := "", map[quorum.Member]pg.Position{}
		var rest []string
		for line := range strings.SplitSeq(body, "\n") {
			switch key, value, _ := strings.Cut(line, ": "); key {
			case "candidate":
				candidate = value
			case "known":
				words := strings.Fields(value)
				known[member(t, words[0])] = position(t, words[1:])
			default:
				rest = append(rest, line)
			}
		}
		o, err := election.Overrule(view(t, strings.Join(rest, "\n")), candidate, known)
		if err != nil {
			return "refused: " + err.Error()
		}
		text := fmt.Sprintf("%s with %s by %d of %d votes", o.Winner, o.Position, o.Votes, o.Needed)
		if o.Lossy {
			text += fmt.Sprintf("; off: %v; loses what %s has beyond that: %s, %d bytes, unknown: %t", o.Missing, o.Of, o.At, o.Bytes, o.Unknown)
		}
		parts := []string{text}
		for _, b := range o.Ballots {
			parts = append(parts, fmt.Sprintf("%s %s", b.Member, b.Verdict))
		}
		return strings.Join(parts, "; ")
	})
}

// view parses the lines of a case.
func view(t *testing.T, body string) election.View {
	t.Helper()
	v := election.View{Deadline: 10 * time.Second, TTL: 10 * time.Second}
	for line := range strings.SplitSeq(body, "\n") {
		key, value, ok := strings.Cut(line, ": ")
		require.True(t, ok, line)
		switch key {
		case "recorded":
			v.Recorded = config(t, value)
		case "self":
			v.Self = member(t, value)
		case "mode":
			v.Recorded.Mode = quorum.Mode(value)
			require.NoError(t, v.Recorded.Validate())
		case "present":
			v.Present = strings.Fields(value)
		case "there":
			for name := range strings.FieldsSeq(value) {
				v.RunningNodes = append(v.RunningNodes, member(t, name))
			}
		case "gone":
			for name := range strings.FieldsSeq(value) {
				v.Gone = append(v.Gone, member(t, name))
			}
		case "quiet":
			var err error
			v.TimeSinceLastChange, err = time.ParseDuration(value)
			require.NoError(t, err)
		case "published":
			v.Published = position(t, strings.Fields(value))
		case "required":
			v.Required = []quorum.Member{member(t, value)}
		case "peak":
			v.Peak = position(t, strings.Fields(value))
		case "founding":
			v.FollowsClusterPromotion = value == "yes"
		case "max lag":
			_, err := fmt.Sscan(value, &v.MaxLag)
			require.NoError(t, err)
		case "leader":
			v.LeaderPresent = value == "yes"
		case "deposable":
			v.LeaderHasWaivedLease = value == "yes"
		case "missed by":
			for name := range strings.FieldsSeq(value) {
				v.SuspectingMembers = append(v.SuspectingMembers, member(t, name))
			}
		case "letting-go":
			v.FormerLockHolder = value
		case "changed":
			v.QuorumHasChanged = value == "yes"
		case "manager":
			v.Coordinator, v.IsCoordinator = value, value == "me"
		case "pledges":
			_, err := fmt.Sscanf(value, "%d own, %d highest", &v.PromisedTerm, &v.HighestPromisedTerm)
			require.NoError(t, err, line)
		case "overdue":
			var err error
			v.TimeInPhase, err = time.ParseDuration(value)
			require.NoError(t, err)
		case "held":
			var err error
			v.Held, err = time.ParseDuration(value)
			require.NoError(t, err)
			v.HeldUntil = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(v.Held)
		case "refused":
			v.Refused = value
		case "failed":
			_, err := fmt.Sscan(value, &v.Failed)
			require.NoError(t, err)
			v.Pause = election.PauseAfter(v.Failed, time.Second)
			v.PauseUntil = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(v.Pause)
		case "primary-ended":
			v.PrimaryHasExited = value == "yes"
		case "promised":
			var err error
			v.Promised, err = time.ParseDuration(value)
			require.NoError(t, err)
		case "election":
			parseElection(t, value, &v)
		case "vote":
			v.Votes = append(v.Votes, vote(t, value))
		case "switch": // CHILD from PARENT LSN; must follow the votes
			words := strings.Fields(value)
			at := position(t, words[2:])
			for i, vote := range v.Votes {
				if vote.Position.Timeline.String() == words[0] {
					v.Votes[i].Lineage.History = pg.History{{Timeline: at.Timeline, At: at.LSN}}
				}
			}
		default:
			t.Fatalf("unknown line %q", line)
		}
	}
	return v
}

func parseElection(t *testing.T, text string, v *election.View) {
	t.Helper()
	for i, part := range strings.Split(text, ", ") {
		words := strings.Fields(part)
		switch {
		case i == 0:
			_, err := fmt.Sscanf(part, "%d %s", &v.ID, &v.Phase)
			require.NoError(t, err)
		case words[0] == "handover":
			v.Handover = true
		case words[0] == "winner":
			v.Winner = member(t, words[1])
		case words[0] == "electorate":
			for _, m := range words[1:] {
				v.Electorate = append(v.Electorate, member(t, m))
			}
		default:
			t.Fatalf("unknown part %q", part)
		}
	}
}

func vote(t *testing.T, text string) election.Vote {
	t.Helper()
	words := strings.Fields(text)
	result := election.Vote{Member: member(t, words[0])}
	if words[1] == "none" {
		return result
	}
	result.Position, result.HasPosition, result.MayWin = position(t, words[1:]), true, true
	result.Lineage.Timeline = result.Position.Timeline
	for i, word := range words[3:] {
		switch word {
		case "delayed":
			result.Delayed = true
		case "doubt":
			result.Doubt = "rebooted"
		case "nofailover":
			result.MayWin = false
		case "priority":
			_, err := fmt.Sscan(words[4+i], &result.Priority)
			require.NoError(t, err)
		case "failed":
			_, err := fmt.Sscan(words[4+i], &result.Failed)
			require.NoError(t, err)
		}
	}
	return result
}

// position parses a timeline and an LSN.
func position(t *testing.T, words []string) pg.Position {
	t.Helper()
	timeline, err := pg.ParseTimeline(words[0])
	require.NoError(t, err)
	lsn, err := pg.ParseLSN(words[1])
	require.NoError(t, err)
	return pg.Position{Timeline: timeline, LSN: lsn}
}

// config parses "a.1 + ANY 1 (b.1, c.1)".
func config(t *testing.T, text string) quorum.Config {
	t.Helper()
	c := quorum.Config{Mode: quorum.ModeQuorum}
	primary, rest, _ := strings.Cut(text, " + ANY ")
	c.Primary = member(t, primary)
	k, list, _ := strings.Cut(strings.TrimSuffix(rest, ")"), " (")
	_, err := fmt.Sscan(k, &c.K)
	require.NoError(t, err)
	if list != "" {
		for m := range strings.SplitSeq(list, ", ") {
			c.Members = append(c.Members, member(t, m))
		}
	}
	require.NoError(t, c.Validate())
	return c
}

func member(t *testing.T, text string) quorum.Member {
	t.Helper()
	m, err := quorum.ParseMember(text)
	require.NoError(t, err)
	return m
}

// TestWinnerHasEveryCommit enumerates small clusters and all sets of voters, and verifies that the
// winner has every commit that reached a write quorum (k+1 recorded nodes).
func TestWinnerHasEveryCommit(t *testing.T) {
	t.Parallel()
	for n := range 5 {
		for k := range n + 1 {
			c := quorum.Config{Mode: quorum.ModeQuorum, Primary: quorum.Member{Node: "p", Incarnation: "1"}, K: k}
			for i := range n {
				c.Members = append(c.Members, quorum.Member{Node: fmt.Sprintf("s%d", i), Incarnation: "1"})
			}
			eachSubset(n+1, func(copies uint) {
				// The primary has every commit of its own term.
				if copies&1 == 0 || count(copies) != c.W() {
					return
				}
				eachSubset(n+1, func(voters uint) {
					for failing := range uint(1) << (n + 1) {
						checkWinner(t, c, copies, voters, failing)
					}
				})
			})
		}
	}
}

func checkWinner(t *testing.T, c quorum.Config, copies, voters, failing uint) {
	t.Helper()
	nodes := append([]quorum.Member{c.Primary}, c.Members...)
	var votes []election.Vote
	for i, m := range nodes {
		if voters>>i&1 == 1 {
			position := pg.Position{Timeline: 3, LSN: 100}
			if copies>>i&1 == 1 {
				position.LSN = 200
			}
			vote := election.Vote{Member: m, Position: position, HasPosition: true, MayWin: true, Lineage: pg.Lineage{Timeline: 3}}
			if failing>>i&1 == 1 {
				vote.Failed = 3
			}
			votes = append(votes, vote)
		}
	}
	plan := election.Choose(election.View{Recorded: c, Votes: votes})
	switch plan.Action {
	case election.Name:
	case election.CatchUp:
		plan.Winner = plan.Source // the winner catches up to the source's position
	default:
		require.Less(t, len(votes), c.R(), "%s: no winner with %d votes", c, len(votes))
		return
	}
	for i, m := range nodes {
		if m == plan.Winner {
			require.Equal(t, uint(1), copies>>i&1, "%s: copies %b, voters %b: %s does not hold the commit", c, copies, voters, m)
		}
	}
}

// TestDisksThatLostCommits destroys up to k copies of each commit and lets those nodes vote with
// older data. A winner that is named without waiting must still have the commit, even if other
// voters report a possible loss of WAL that did not occur.
func TestDisksThatLostCommits(t *testing.T) {
	t.Parallel()
	named := 0
	for n := range 5 {
		for k := range n + 1 {
			c := quorum.Config{Mode: quorum.ModeQuorum, Primary: quorum.Member{Node: "p", Incarnation: "1"}, K: k}
			for i := range n {
				c.Members = append(c.Members, quorum.Member{Node: fmt.Sprintf("s%d", i), Incarnation: "1"})
			}
			eachSubset(n+1, func(copies uint) {
				if copies&1 == 0 || count(copies) != c.W() {
					return
				}
				eachSubset(n+1, func(lost uint) {
					if lost&^copies != 0 || count(lost) > k {
						return
					}
					eachSubset(n+1, func(voters uint) {
						for _, doubted := range []uint{lost, voters | lost} {
							if namesHolder(t, c, copies, lost, voters, doubted) {
								named++
							}
						}
					})
				})
			})
		}
	}
	require.Positive(t, named)
}

// namesHolder reports whether a winner is named, and checks that the winner has the commit.
func namesHolder(t *testing.T, c quorum.Config, copies, lost, voters, doubted uint) bool {
	t.Helper()
	view := election.View{Recorded: c, Deadline: time.Second}
	holds := map[quorum.Member]bool{}
	for i, m := range c.D() {
		has := func(set uint) bool { return set>>i&1 == 1 }
		holds[m] = has(copies &^ lost)
		if !has(voters) {
			continue
		}
		vote := election.Vote{Member: m, Position: pg.Position{Timeline: 3, LSN: 100}, HasPosition: true, MayWin: true}
		if holds[m] {
			vote.Position.LSN = 200
		}
		if has(doubted) {
			vote.Doubt = "rebooted"
		}
		view.Votes = append(view.Votes, vote)
	}
	late := view
	late.TimeSinceLastChange = time.Hour
	if plan := election.Choose(late); plan.Action == election.Name && !holds[plan.Winner] {
		require.True(t, plan.Lossy, "%s: copies %b, lost %b, voters %b: unreported loss: %s", c, copies, lost, voters, plan)
		require.NotEmpty(t, plan.Doubtful)
	}
	plan := election.Choose(view)
	if len(view.Votes) == len(c.D()) {
		require.Equal(t, election.Name, plan.Action, "%s: all have voted: %s", c, plan)
	}
	if plan.Action != election.Name {
		return false
	}
	require.True(t, holds[plan.Winner], "%s: copies %b, lost %b, voters %b, in doubt %b: %s does not hold the commit", c, copies, lost, voters, doubted, plan.Winner)
	return true
}

func eachSubset(n int, visit func(uint)) {
	for set := range uint(1) << n {
		visit(set)
	}
}

func count(set uint) int {
	n := 0
	for ; set != 0; set &= set - 1 {
		n++
	}
	return n
}
