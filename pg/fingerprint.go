package pg

// Fingerprint identifies a WAL record by its content. A position alone cannot do that, because two
// copies of a server write different WAL at the same timeline and LSN.
type Fingerprint struct {
	Position Position `json:"position"` // the end of the record
	Digest   string   `json:"digest"`   // meaningful only to the controller that created it
}
