package logging

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// hangingReader takes what is written while it does not hang.
type hangingReader struct {
	out   strings.Builder
	hangs chan struct{}
}

func (r *hangingReader) Write(p []byte) (int, error) {
	<-r.hangs
	return r.out.Write(p)
}

// TestLogWaitsForNobody: a reader of the log that hangs delays neither what logs nor the
// edge's end. When it reads again it gets what found room, and how much did not.
func TestLogWaitsForNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := &hangingReader{hangs: make(chan struct{})}
		var o *Output
		o = newOutput(reader, func(lines int) { _, _ = fmt.Fprintf(o, "lost %d\n", lines) })
		o.Start()
		line := []byte(strings.Repeat("x", bufferSize/4-1) + "\n")
		write := func() error { _, err := o.Write(line); return err }
		if err := write(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the first line is being written
		for n := range 6 {
			if err := write(); (err != nil) != (n >= 4) {
				t.Errorf("line %d: %v", n, err)
			}
		}
		access := make(chan error)
		go func() {
			_, err := Blocking{o}.Write(line)
			access <- err
		}()
		synctest.Wait()
		select {
		case err := <-access:
			t.Fatalf("the access log did not wait: %v", err)
		default:
		}
		close(reader.hangs)
		if err := <-access; err != nil {
			t.Error(err)
		}
		o.Stop()
		if got := reader.out.String(); strings.Count(got, "x\n") != 6 || !strings.Contains(got, "lost 2\n") {
			t.Errorf("%d lines written, lost: %v", strings.Count(got, "x\n"), strings.Contains(got, "lost 2\n"))
		}
	})
}

// TestLogEndsWithoutReader: an edge ends though nobody reads its log.
func TestLogEndsWithoutReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := &hangingReader{hangs: make(chan struct{})}
		o := newOutput(reader, func(int) {})
		o.Start()
		line := []byte(strings.Repeat("x", bufferSize))
		_, _ = o.Write(line)
		synctest.Wait()
		_, _ = o.Write(line)
		began := time.Now()
		_ = o.Unblock()
		if _, err := (Blocking{o}).Write(line); err == nil {
			t.Error("the access log found room")
		}
		o.Stop()
		if took := time.Since(began); took != 2*stopTimeout {
			t.Errorf("it took %s", took)
		}
		close(reader.hangs)
	})
}
