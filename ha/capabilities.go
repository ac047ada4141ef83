package ha

import (
	"strings"

	"github.com/pghad/pghad/pg"
)

// capabilities holds the optional interfaces of a controller. A field is nil if the controller
// lacks the interface.
type capabilities struct {
	accessKeeper      pg.AccessKeeper
	archiveFinisher   pg.ArchiveFinisher
	archiveReader     pg.ArchiveReader
	besideRewinder    pg.BesideRewinder
	consumerKeeper    pg.ConsumerKeeper
	copyReporter      pg.CopyReporter
	deadlineSetter    pg.DeadlineSetter
	deadlineShortener pg.DeadlineShortener
	fileReader        pg.FileReader
	fitnessChecker    pg.FitnessChecker
	pinger            pg.Pinger
	recoveryChecker   pg.RecoveryChecker
	retainer          pg.Retainer
	segmentSwitcher   pg.SegmentSwitcher
	sessionChecker    pg.SessionChecker
	streamChecker     pg.StreamChecker
	suspender         pg.Suspender
	transferTester    pg.TransferTester
	walComparer       pg.WALComparer
	witness           pg.Witness
	workReporter      pg.WorkReporter
}

func capabilitiesOf(controller pg.Controller) (c capabilities) {
	c.accessKeeper, _ = pg.As[pg.AccessKeeper](controller)
	c.archiveFinisher, _ = pg.As[pg.ArchiveFinisher](controller)
	c.archiveReader, _ = pg.As[pg.ArchiveReader](controller)
	c.besideRewinder, _ = pg.As[pg.BesideRewinder](controller)
	c.consumerKeeper, _ = pg.As[pg.ConsumerKeeper](controller)
	c.copyReporter, _ = pg.As[pg.CopyReporter](controller)
	c.deadlineSetter, _ = pg.As[pg.DeadlineSetter](controller)
	c.deadlineShortener, _ = pg.As[pg.DeadlineShortener](controller)
	c.fileReader, _ = pg.As[pg.FileReader](controller)
	c.fitnessChecker, _ = pg.As[pg.FitnessChecker](controller)
	c.pinger, _ = pg.As[pg.Pinger](controller)
	c.recoveryChecker, _ = pg.As[pg.RecoveryChecker](controller)
	c.retainer, _ = pg.As[pg.Retainer](controller)
	c.segmentSwitcher, _ = pg.As[pg.SegmentSwitcher](controller)
	c.sessionChecker, _ = pg.As[pg.SessionChecker](controller)
	c.streamChecker, _ = pg.As[pg.StreamChecker](controller)
	c.suspender, _ = pg.As[pg.Suspender](controller)
	c.transferTester, _ = pg.As[pg.TransferTester](controller)
	c.walComparer, _ = pg.As[pg.WALComparer](controller)
	c.witness, _ = pg.As[pg.Witness](controller)
	c.workReporter, _ = pg.As[pg.WorkReporter](controller)
	return c
}

// warnings reports the missing interfaces that protect commits.
func (c capabilities) warnings() []string {
	var missing []string
	if c.walComparer == nil {
		missing = append(missing, "pg.WALComparer")
	}
	// A witness is never a primary and has no data directory.
	if c.recoveryChecker == nil && c.witness == nil {
		missing = append(missing, "pg.RecoveryChecker")
	}
	if c.retainer == nil && c.witness == nil {
		missing = append(missing, "pg.Retainer")
	}
	if len(missing) == 0 {
		return nil
	}
	return []string{"acknowledged commits can be lost, because the PostgreSQL controller lacks " + strings.Join(missing, ", ") +
		"; a controller that wraps another one must embed pg.Wrapper"}
}
