package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

var (
	previewRuns  = flag.Int("preview-runs", 1, "how often TestPreview measures the time until the first answer")
	previewPause = flag.Duration("preview-pause", 0, "how long TestPreview keeps the program stopped; try 70s")
)

// startPreview runs grayfed preview with the test's program below a shell, as go run would.
func startPreview(t *testing.T, edge string, environment ...string) *registered {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return startCommand(t, environment, binary(t), "preview", "user-service", "--edge", edge, "--stop-timeout", "1s", "--", "sh", "-c", serverEnv+`=127.0.0.1:$PORT "$0"; exit $?`, self)
}

func (r *registered) link() string {
	r.t.Helper()
	return strings.Fields(r.says("  link "))[1]
}

// browse opens a URL like a browser without cookies, and returns the last status and body.
func browse(ctx context.Context, url string) string {
	jar, _ := cookiejar.New(nil)
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	response, err := (&http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}).Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return fmt.Sprintf("%d %s", response.StatusCode, body)
}

func TestPreview(t *testing.T) {
	t.Parallel()
	d := startDev(t)
	atAz2 := func(link string) string { return strings.Replace(link, d.data[0], d.data[1], 1) }
	listed := func(zone int, want bool) {
		t.Helper()
		eventually(t, "get releases", func() error {
			if out := grayfed(t, "get", "releases", "--edge", d.admin[zone]).stdout; strings.Contains(out, "preview-") != want {
				return fmt.Errorf("want a preview: %v, got\n%s", want, out)
			}
			return nil
		})
	}
	start := func(edge string, environment ...string) (p *registered, pid int, link string) {
		p = startPreview(t, edge, environment...)
		pid, link = p.pid(), p.link()
		eventually(t, "the link leads to the program", func() error {
			if got := browse(t.Context(), atAz2(link)); !strings.HasSuffix(got, " well\n") {
				return fmt.Errorf("got %s", got)
			}
			return nil
		})
		return p, pid, link
	}

	var times, floors []time.Duration
	for range *previewRuns {
		began := time.Now()
		p, pid, _ := start(d.admin[0])
		times = append(times, time.Since(began))
		p.signal(syscall.SIGINT)
		p.ends(0)
		gone(t, pid)
		listed(1, false)
		began = time.Now()
		grayfed(t, "get", "releases", "--edge", d.admin[0])
		floors = append(floors, time.Since(began))
	}
	slices.Sort(times)
	slices.Sort(floors)
	median := times[len(times)/2]
	t.Logf("from the command to the first answer through the link at another edge, %d runs: median %s, slowest %s, goal 2s; %.1f times grayfed get releases",
		len(times), median.Round(time.Millisecond), times[len(times)-1].Round(time.Millisecond), float64(median)/float64(floors[len(floors)/2]))

	// A debugger stops the program. The tunnel goes through a proxy, which alone knows the edge's name.
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		edge, err := net.Dial("tcp", strings.TrimPrefix(d.admin[0], "http://"))
		if err != nil {
			return
		}
		defer edge.Close()
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		r.Host = "localhost"
		_ = r.Write(edge)
		go func() { _, _ = io.Copy(edge, conn); _ = edge.Close() }()
		_, _ = io.Copy(conn, edge)
	}))
	defer proxy.Close()
	p, pid, link := start("http://edge.invalid", "HTTP_PROXY="+proxy.URL, "NO_PROXY=")
	listed(2, true)
	_ = syscall.Kill(pid, syscall.SIGSTOP)
	answer := make(chan string, 1)
	go func() { answer <- browse(t.Context(), atAz2(link)) }()
	time.Sleep(*previewPause)
	if got, _, err := d.ask(http.DefaultClient, 1); err != nil || got.Version != "v1" {
		t.Errorf("without the link: got %+v, %v, want the baseline", got, err)
	}
	_ = syscall.Kill(pid, syscall.SIGCONT)
	if got := <-answer; got != "200 well\n" {
		t.Errorf("after the breakpoint: got %s", got)
	}
	_ = syscall.Kill(pid, syscall.SIGKILL)
	p.ends(exitSignal + int(syscall.SIGKILL))
	listed(1, false)

	// The edge is killed while the program is stopped.
	p, pid, link = start(d.admin[0])
	_ = syscall.Kill(pid, syscall.SIGSTOP)
	d.kill("edge -c", "az1")
	p.says("the preview has ended")
	p.ends(exitFailure)
	gone(t, pid)
	listed(1, false)
	if got := browse(t.Context(), atAz2(link)); !strings.Contains(got, "has ended") {
		t.Errorf("the link to a preview that has ended: got %s", got)
	}
}

func TestPreviewSaysWhatIsWrong(t *testing.T) {
	refused(t, grayfed(t, "preview"), exitUsage, "name one service")
	refused(t, grayfed(t, "preview", "users"), exitUsage, "--port")
	refused(t, grayfed(t, "preview", "users", "--port", "1", "--protocol", "h3"), exitUsage, "http1 or h2c")
	refused(t, grayfed(t, "preview", "users", "--port", "1", "--url", "example.com"), exitUsage, "--url")
	taken := httptest.NewServer(nil)
	defer taken.Close()
	_, port, _ := net.SplitHostPort(taken.Listener.Addr().String())
	refused(t, grayfed(t, "preview", "users", "--port", port, "--", "true"), exitFailure, "another program listens")
}
