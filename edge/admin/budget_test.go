package admin

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
)

// TestSlowBodiesMakeRoom: bodies that never end neither use up the memory nor keep others out.
func TestSlowBodiesMakeRoom(t *testing.T) {
	const more = 20
	r := newRig(t, nil)
	statuses := make(chan int, maxBodies+more)
	var slow []net.Conn
	for range maxBodies + more {
		conn := dialFrom(t, fmt.Sprintf("127.0.1.%d", 1+len(slow)%8), r.Address())
		slow = append(slow, conn)
		head := "PUT %s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
		if _, err := fmt.Fprintf(conn, head+body1[:1], u1, len(body1)); err != nil {
			t.Fatal(err)
		}
		go func() { statuses <- status(conn) }()
	}
	for range more {
		if got := <-statuses; got != http.StatusServiceUnavailable {
			t.Fatalf("a body that had to make room is answered with %d", got)
		}
	}
	if got := r.send(http.MethodPut, u1, body1); got.StatusCode != http.StatusCreated {
		t.Errorf("a quick body: %s %s", got.Status, got.body)
	}
	for _, conn := range slow {
		_, _ = io.WriteString(conn, body1[1:]) // it fails where the response has come
	}
	served := 0
	for range maxBodies {
		if <-statuses == http.StatusOK {
			served++
		}
	}
	if served < maxBodies-1 { // one made room for the quick body
		t.Errorf("%d of %d slow bodies were taken in the end", served, maxBodies)
	}
}
