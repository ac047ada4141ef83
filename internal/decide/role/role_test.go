package role_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// replica returns the view of a healthy member of a cluster whose leader is b.
func replica() role.View {
	return role.View{
		Name: "a", ClusterSystemID: "77", Records: true, Leader: "b", IsRecorded: true,
		SavedSystemID: "77", Data: role.DataPresent, SystemID: "77", Process: pg.ProcessRunning, Role: pg.RoleStandby,
	}
}

// own makes the server a running primary whose node holds the leader lock, but has no write lease
// in this process.
func own(v *role.View) {
	v.Role, v.Leader, v.OwnsLeaderLock, v.Serving = pg.RolePrimary, "a", true, true
}

// shutDown makes the server the recorded primary after a clean shutdown, with unlogged tables.
func shutDown(v *role.View) {
	v.Leader, v.Process, v.Role = "", pg.ProcessStopped, pg.RoleUnknown
	v.ShutDown, v.MayRestart, v.MayResumeLeadership, v.Unlogged = true, true, true, true
}

// standbyCluster makes the view that of a standby cluster, which has no leader or recorded primary.
func standbyCluster(v *role.View) {
	v.Standby, v.AnotherPrimaryIsRecorded, v.Leader, v.IsRecorded = true, true, "", false
}

func TestDecide(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*role.View)
		want   role.Action
	}{
		"healthy replica":                          {func(*role.View) {}, role.Follow},
		"writable without a lease":                 {func(v *role.View) { v.Role = pg.RolePrimary }, role.Stop},
		"writable without a lease and no store":    {func(v *role.View) { v.Role, v.StoreErr = pg.RolePrimary, "timeout" }, role.Stop},
		"writable, leader by name only":            {func(v *role.View) { v.Role, v.Leader = pg.RolePrimary, "a" }, role.Stop},
		"writable with a lease":                    {func(v *role.View) { v.Role, v.Leader, v.HasWriteLease = pg.RolePrimary, "a", true }, role.Lead},
		"a lease and a store that does not answer": {func(v *role.View) { v.Role, v.HasWriteLease, v.StoreErr = pg.RolePrimary, true, "timeout" }, role.Lead},
		"own lock, server serves":                  {own, role.TakeUp},
		"own lock, on another timeline":            {func(v *role.View) { own(v); v.Serving = false }, role.Stop},
		"own lock, server silent":                  {func(v *role.View) { own(v); v.Serving, v.Silent = false, true }, role.Wait},
		"lock not ours, server silent":             {func(v *role.View) { own(v); v.OwnsLeaderLock, v.Serving, v.Silent = false, false, true }, role.Stop},
		"own lock, records that disagree":          {func(v *role.View) { own(v); v.RecordsErr = "bad" }, role.Stop},
		"own lock, stale store":                    {func(v *role.View) { own(v); v.StaleReason = "restored" }, role.Stop},
		"own lock, other system":                   {func(v *role.View) { own(v); v.SystemID = "88" }, role.Stop},
		"own lock, server stopped": {func(v *role.View) {
			v.Leader, v.OwnsLeaderLock, v.Process, v.Role = "a", true, pg.ProcessStopped, pg.RoleUnknown
		}, role.Vacate},
		"own lock, server is a standby":            {func(v *role.View) { v.Leader, v.OwnsLeaderLock = "a", true }, role.Vacate},
		"own lock, server role unknown":            {func(v *role.View) { v.Leader, v.OwnsLeaderLock, v.Role = "a", true, pg.RoleUnknown }, role.Wait},
		"recorded primary, nobody leads":           {func(v *role.View) { own(v); v.Leader, v.OwnsLeaderLock, v.MayResumeLeadership = "", false, true }, role.TakeUp},
		"shut down cleanly":                        {shutDown, role.Resume},
		"shut down, a later term":                  {func(v *role.View) { shutDown(v); v.MayRestart = false }, role.Elect},
		"shut down, data has changed":              {func(v *role.View) { shutDown(v); v.ShutDown = false }, role.Elect},
		"shut down, somebody has won":              {func(v *role.View) { shutDown(v); v.MayResumeLeadership = false }, role.Elect},
		"shut down, another leader":                {func(v *role.View) { shutDown(v); v.Leader = "b" }, role.Follow},
		"shut down, maintenance":                   {func(v *role.View) { shutDown(v); v.Maintenance = true }, role.Keep},
		"shut down, stale store":                   {func(v *role.View) { shutDown(v); v.StaleReason = "restored" }, role.Wait},
		"shut down, no store":                      {func(v *role.View) { shutDown(v); v.StoreErr = "timeout" }, role.Wait},
		"shut down, no store or unlogged tables":   {func(v *role.View) { shutDown(v); v.StoreErr, v.Unlogged = "timeout", false }, role.Stand},
		"shut down, own name in leader":            {func(v *role.View) { shutDown(v); v.Leader = "a" }, role.Wait},
		"somebody has won":                         {func(v *role.View) { own(v); v.Leader, v.OwnsLeaderLock = "", false }, role.Stop},
		"maintenance, replica":                     {func(v *role.View) { v.Maintenance = true }, role.Keep},
		"maintenance, no leader":                   {func(v *role.View) { v.Maintenance, v.Leader = true, "" }, role.Keep},
		"maintenance, server stopped, no store":    {func(v *role.View) { v.Maintenance, v.StoreErr, v.Process = true, "timeout", pg.ProcessStopped }, role.Wait},
		"maintenance, writable, no store":          {func(v *role.View) { v.Maintenance, v.StoreErr, v.Role = true, "timeout", pg.RolePrimary }, role.Keep},
		"maintenance, writable, deposed":           {func(v *role.View) { v.Maintenance, v.AnotherPrimaryIsRecorded, v.Role = true, true, pg.RolePrimary }, role.Stop},
		"maintenance, writable, nobody leads":      {func(v *role.View) { own(v); v.Maintenance, v.Leader, v.OwnsLeaderLock = true, "", false }, role.Keep},
		"maintenance, own term":                    {func(v *role.View) { v.Maintenance, v.HasWriteLease, v.Role = true, true, pg.RolePrimary }, role.Lead},
		"store error is not an absent leader":      {func(v *role.View) { v.Leader, v.StoreErr = "", "timeout" }, role.Wait},
		"no store and a stopped server":            {func(v *role.View) { v.StoreErr, v.Process, v.Role = "timeout", pg.ProcessCrashed, pg.RoleUnknown }, role.Stand},
		"no store, never a member":                 {func(v *role.View) { v.StoreErr, v.Process, v.SavedSystemID = "timeout", pg.ProcessStopped, "" }, role.Wait},
		"suspected leader":                         {func(v *role.View) { v.LeaderIsSuspected = true }, role.Elect},
		"suspected leader, not recorded":           {func(v *role.View) { v.LeaderIsSuspected, v.IsRecorded = true, false }, role.Follow},
		"suspected leader, in maintenance":         {func(v *role.View) { v.LeaderIsSuspected, v.Maintenance = true, true }, role.Keep},
		"no leader, recorded member":               {func(v *role.View) { v.Leader = "" }, role.Elect},
		"no leader, not recorded":                  {func(v *role.View) { v.Leader, v.IsRecorded = "", false }, role.Stand},
		"no leader, not recorded, nothing to run":  {func(v *role.View) { v.Leader, v.IsRecorded, v.Data = "", false, role.DataNone }, role.Wait},
		"own name in leader without a lease":       {func(v *role.View) { v.Leader = "a" }, role.Stand},
		"standby cluster":                          {standbyCluster, role.FollowCluster},
		"standby cluster, no data":                 {func(v *role.View) { standbyCluster(v); v.Data, v.SystemID, v.Role = role.DataNone, "", pg.RoleUnknown }, role.FollowCluster},
		"standby cluster, other data":              {func(v *role.View) { standbyCluster(v); v.SystemID = "88" }, role.Foreign},
		"standby cluster, writable":                {func(v *role.View) { standbyCluster(v); v.Role = pg.RolePrimary }, role.Stop},
		"standby cluster, writable in maintenance": {func(v *role.View) { standbyCluster(v); v.Role, v.Maintenance = pg.RolePrimary, true }, role.Stop},
		"standby cluster, in maintenance":          {func(v *role.View) { standbyCluster(v); v.Maintenance = true }, role.Keep},
		"standby cluster, with a term":             {func(v *role.View) { standbyCluster(v); v.Role, v.HasWriteLease = pg.RolePrimary, true }, role.FollowCluster},
		"standby cluster, no store":                {func(v *role.View) { standbyCluster(v); v.StoreErr = "timeout" }, role.Wait},
		"no data":                                  {func(v *role.View) { v.Data, v.SystemID, v.Role = role.DataNone, "", pg.RoleUnknown }, role.Follow},
		"data of another cluster":                  {func(v *role.View) { v.SystemID = "88" }, role.Foreign},
		"store of another cluster":                 {func(v *role.View) { v.ClusterSystemID = "99" }, role.Wait},
		"identity overwritten, with a term":        {func(v *role.View) { v.ClusterSystemID, v.Role, v.HasWriteLease = "rubbish", pg.RolePrimary, true }, role.Wait},
		"identity overwritten, no write lease":     {func(v *role.View) { v.ClusterSystemID, v.Role = "rubbish", pg.RolePrimary }, role.Stop},
		"own data of an interrupted bootstrap":     {func(v *role.View) { v.SystemID, v.Creating, v.SavedSystemID = "88", true, "" }, role.Follow},
		"corrupt record":                           {func(v *role.View) { v.RecordsErr = "record /x: bad" }, role.Wait},
		"duplicate node":                           {func(v *role.View) { v.DuplicateReason = "b runs there" }, role.StepAside},
		"duplicate node, new cluster": {func(v *role.View) {
			*v = role.View{Name: "a", Bootstrap: true, Data: role.DataNone, DuplicateReason: "x"}
		}, role.StepAside},
		"duplicate node, with a term":              {func(v *role.View) { v.DuplicateReason, v.Role, v.HasWriteLease = "x", pg.RolePrimary, true }, role.Lead},
		"duplicate node, writable":                 {func(v *role.View) { v.DuplicateReason, v.Role = "x", pg.RolePrimary }, role.Stop},
		"duplicate node, copied lock":              {func(v *role.View) { own(v); v.DuplicateReason = "x" }, role.Stop},
		"duplicate node, no store":                 {func(v *role.View) { v.DuplicateReason, v.StoreErr = "x", "timeout" }, role.Wait},
		"store shows less than remembered":         {func(v *role.View) { v.StaleReason = "restored" }, role.Wait},
		"store lost records, others remember too":  {func(v *role.View) { v.StaleReason, v.MayRebuild = "restored", true }, role.Rebuild},
		"emptied store, others remember too":       {func(v *role.View) { v.ClusterSystemID, v.MayRebuild = "", true }, role.Rebuild},
		"writable, emptied store, others remember": {func(v *role.View) { v.ClusterSystemID, v.MayRebuild, v.Role = "", true, pg.RolePrimary }, role.Stop},
		"a record is corrupt, this node leads": {func(v *role.View) {
			v.RecordsErr, v.HasDamagedRecords, v.HasWriteLease, v.Role = "bad", true, true, pg.RolePrimary
		}, role.Mend},
		"stale store, own name in leader": {func(v *role.View) { v.StaleReason, v.Leader = "restored", "a" }, role.Vacate},
		"stale store, with a term":        {func(v *role.View) { own(v); v.StaleReason, v.HasWriteLease = "restored", true }, role.Wait},
		"stale store, clients admitted by it": {func(v *role.View) {
			own(v)
			v.StaleReason, v.HasWriteLease, v.OnlyOthersSawNewerRecords, v.HasOpenedClientAccess = "restored", true, true, true
		}, role.Wait},
		"stale store, leader because of it": {func(v *role.View) {
			own(v)
			v.StaleReason, v.HasWriteLease, v.OnlyOthersSawNewerRecords = "restored", true, true
		}, role.Resign},
		"stale store, the leader's server has stopped": {func(v *role.View) {
			own(v)
			v.StaleReason, v.HasWriteLease, v.HasOpenedClientAccess, v.HasDamagedRecords, v.Process, v.Role = "restored", true, true, true, pg.ProcessStopped, pg.RoleUnknown
		}, role.Vacate},
		"stale store, leader because of it, maintenance": {func(v *role.View) {
			own(v)
			v.StaleReason, v.HasWriteLease, v.OnlyOthersSawNewerRecords, v.Maintenance = "restored", true, true, true
		}, role.Wait},
		"quorum record gone":             {func(v *role.View) { v.Records = false }, role.Wait},
		"emptied store":                  {func(v *role.View) { v.ClusterSystemID, v.Bootstrap = "", true }, role.Wait},
		"new cluster, may create":        {func(v *role.View) { *v = role.View{Name: "a", Bootstrap: true, Data: role.DataNone} }, role.Bootstrap},
		"new cluster, may not create":    {func(v *role.View) { *v = role.View{Name: "a", Data: role.DataNone} }, role.Wait},
		"new cluster over existing data": {func(v *role.View) { *v = role.View{Name: "a", Bootstrap: true, Data: role.DataPresent, SystemID: "9"} }, role.Wait},
		"new cluster of existing data": {func(v *role.View) {
			*v = role.View{Name: "a", Bootstrap: true, Existing: true, Data: role.DataPresent, SystemID: "9"}
		}, role.Bootstrap},
		"existing data, another creates the cluster": {func(v *role.View) { *v = role.View{Name: "a", Existing: true, Data: role.DataPresent, SystemID: "9"} }, role.Wait},
		"existing data, of an emptied store": {func(v *role.View) {
			*v = role.View{Name: "a", Bootstrap: true, Existing: true, SavedSystemID: "9", Data: role.DataPresent, SystemID: "9"}
		}, role.Wait},
		"interrupted bootstrap continues":           {func(v *role.View) { *v = role.View{Name: "a", Creating: true, Data: role.DataPresent, SystemID: "9"} }, role.Bootstrap},
		"interrupted copy, leader there":            {func(v *role.View) { v.Data = role.DataIncomplete }, role.Follow},
		"interrupted copy, not recorded, no leader": {func(v *role.View) { v.Data, v.Leader, v.IsRecorded = role.DataIncomplete, "", false }, role.Wait},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := replica()
			c.change(&v)
			plan := role.Decide(v)
			require.Equal(t, c.want, plan.Action, plan.String())
			require.NotEmpty(t, plan.Why)
		})
	}
}

// TestFullDiskIsNotAStoreOutage verifies that a full disk is not reported as an unavailable store.
func TestFullDiskIsNotAStoreOutage(t *testing.T) {
	t.Parallel()
	v := replica()
	v.StoreErr = "disk full"
	require.Equal(t, "the store is unavailable (disk full); making no changes until that is resolved", role.Decide(v).Why)
	v.Unsaved = true
	require.Equal(t, "disk full; making no changes until that is resolved", role.Decide(v).Why)
}

// TestNeverWritableWithoutWriteLease enumerates all views and verifies that a node without a write
// lease never leads, and stops a writable server unless it may resume its term.
func TestNeverWritableWithoutWriteLease(t *testing.T) {
	t.Parallel()
	flags := []func(*role.View){
		func(v *role.View) { v.StoreErr = "x" },
		func(v *role.View) { v.RecordsErr = "x" },
		func(v *role.View) { v.ClusterSystemID = "" },
		func(v *role.View) { v.Records = false },
		func(v *role.View) { v.Leader = "" },
		func(v *role.View) { v.Leader = "a" },
		func(v *role.View) { v.IsRecorded = false },
		func(v *role.View) { v.SavedSystemID = "" },
		func(v *role.View) { v.StaleReason = "x" },
		func(v *role.View) { v.MayRebuild = true },
		func(v *role.View) { v.Bootstrap = true },
		func(v *role.View) { v.Creating = true },
		func(v *role.View) { v.SystemID = "88" },
		func(v *role.View) { v.Standby = true },
	}
	for set := range uint(1) << len(flags) {
		v := replica()
		for i, flag := range flags {
			if set>>i&1 == 1 {
				flag(&v)
			}
		}
		require.NotEqual(t, role.Lead, role.Decide(v).Action, "%+v", v)
		v.Role = pg.RolePrimary
		require.Equal(t, role.Stop, role.Decide(v).Action, "%+v", v)
	}
}
