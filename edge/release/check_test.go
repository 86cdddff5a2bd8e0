package release

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
	"github.com/grayfed/grayfed/federation/rollout"
)

// startPrometheus runs a real Prometheus without targets, and returns its URL.
func startPrometheus(t *testing.T) string {
	t.Helper()
	program, err := exec.LookPath("prometheus")
	if err != nil {
		program = "../../.cache/prometheus-server"
	}
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	address := "127.0.0.1:" + strconv.Itoa(ports[0])
	server := exec.CommandContext(t.Context(), program, "--config.file", os.DevNull, "--storage.tsdb.path", filepath.Join(t.TempDir(), "data"), "--web.listen-address", address)
	if err := server.Start(); err != nil {
		t.Fatalf("run make promtool: %v", err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	return "http://" + address
}

func TestChecks(t *testing.T) {
	l, prometheus := &leader{Manager: newRig(t, "a").Manager}, startPrometheus(t)
	run := func(url, query string, timeout time.Duration) string {
		check := rollout.Check{URL: url, Query: query, Min: new(1.0), Max: new(5.0), Timeout: timeout, OnEmpty: rollout.CheckHold}
		values, err := l.query(t.Context(), check)
		result := evaluate(check, values, err)
		return string(result.Outcome) + ": " + result.Detail
	}
	for deadline := time.Now().Add(time.Minute); run(prometheus, "1", time.Minute) != "pass: 1"; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal(run(prometheus, "1", time.Minute))
		}
	}
	const two = ` or label_replace(vector(2), "a", "b", "", "")`
	for query, want := range map[string]string{
		"vector(5)" + two:     "pass: 2 to 5",
		"vector(5.5)" + two:   "fail: 5.5 is above the maximum of 5",
		"vector(0) / 0" + two: "pass: 2",
		"0.5":                 "fail: 0.5 is below the minimum of 1",
		"1 / 0":               "fail: +Inf is above the maximum of 5",
		"0 / 0":               "hold: the query has no value (on_empty: hold)",
		"nothing_total":       "hold: the query has no value (on_empty: hold)",
		"vector(1)[1m:10s]":   "hold: the query must return an instant vector or a scalar",
		"sum(":                "hold: the query was rejected: ",
	} {
		if got := run(prometheus+"/", query, time.Minute); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want %q", query, got, want)
		}
	}

	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.FormValue("query") {
		case "silent":
			<-r.Context().Done()
		case "redirect":
			http.Redirect(w, r, prometheus+"/api/v1/query?query=1", http.StatusTemporaryRedirect)
		default:
			_, _ = io.WriteString(w, `{"status":"error","error":"private"}`)
		}
	}))
	defer other.Close()
	banner, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = banner.Close() }()
	go func() {
		if conn, err := banner.Accept(); err == nil {
			_, _ = conn.Read(make([]byte, 1)) // an answer before the request would be another error
			_, _ = io.WriteString(conn, "private\r\n")
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	}()
	for got, want := range map[string]string{
		run(other.URL, "silent", 10*time.Millisecond):           "hold: no answer within 10ms",
		run(other.URL, "redirect", time.Minute):                 "hold: the answer has status 307",
		run(other.URL, "private", time.Minute):                  "hold: the answer has status 200",
		run("http://"+banner.Addr().String(), "1", time.Minute): "hold: the connection broke",
		run("http://169.254.169.254/private", "1", time.Minute): "the address is denied",
	} {
		if !strings.Contains(got, want) || strings.Contains(got, "private") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The example is that of the reference libraries of Standard Webhooks.
func TestSignature(t *testing.T) {
	got := sign("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", `msg_p5jXN8AQM9LWM0D4loKWxJek.1614265330.{"test": 2432232314}`)
	if want := "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
