package codec

import (
	"testing"
	"time"
)

func TestInterimBudget(t *testing.T) {
	var progress, flood InterimBudget
	const start = int64(time.Hour)
	for i := range int64(100_000) { // ten a second, for hours
		if !progress.Spend(200, start+i*int64(time.Second/10)) {
			t.Fatalf("progress report %d was too much", i)
		}
	}
	spent := 0
	for flood.Spend(1<<10, start) {
		spent++
	}
	if spent != interimRate>>10 {
		t.Errorf("%d KiB were allowed at once", spent)
	}
}
