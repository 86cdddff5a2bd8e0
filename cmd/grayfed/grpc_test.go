package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection"
)

// serveGRPC is a gRPC server that somebody registers.
func serveGRPC(l net.Listener) {
	server := grpc.NewServer()
	healthgrpc.RegisterHealthServer(server, health.NewServer())
	reflection.Register(server)
	fmt.Println(server.Serve(l))
}

// TestGRPCExample runs what the documentation says of a gRPC service, with other ports.
func TestGRPCExample(t *testing.T) {
	const guide = "../../edge/README.md"
	text, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## A gRPC service\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := strings.Split(section, "\n```")
	if len(blocks) != 7 {
		t.Fatalf("%s shows %d blocks, want register, route and call", guide, len(blocks)/2)
	}
	d := startDev(t, "--documents", "folder")
	port := freePorts(t, 1)[0]
	ports := strings.NewReplacer("50051", port, "127.0.0.1:8081", strings.TrimPrefix(d.data[0], "http://"))
	block := func(n int, kind string) string {
		content, ok := strings.CutPrefix(blocks[n], kind+"\n")
		if !ok {
			t.Fatalf("block %d is no %s: %s", n, kind, blocks[n])
		}
		return ports.Replace(content)
	}

	dir := t.TempDir()
	grpcurl, err := exec.LookPath("grpcurl")
	if err != nil {
		grpcurl, _ = filepath.Abs("../../.cache/grpcurl")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for name, program := range map[string]string{"grayfed": binary(t), "grpcurl": grpcurl, "greeter": self} {
		if _, err := os.Stat(program); err != nil {
			t.Fatalf("run make %s: %v", name, err)
		}
		if err := os.Symlink(program, filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	shell := func(script string) *exec.Cmd {
		command := exec.Command("sh", "-c", "exec "+script)
		command.Dir = dir
		command.Env = append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), edgeEnv+"="+d.admin[0],
			serverEnv+"=127.0.0.1:"+port, serverBehaviour+"=grpc")
		return command
	}

	register := shell(block(1, "sh"))
	register.Stdout, register.Stderr = t.Output(), t.Output()
	if err := register.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = register.Process.Signal(syscall.SIGTERM)
		_ = register.Wait() // its exit code is the server's
	}()
	documents := filepath.Join(d.dir, "documents.yaml")
	before, err := os.ReadFile(documents)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(documents, []byte(string(before)+"\n---\n"+block(3, "yaml")), 0o600); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is healthy", func() error {
		got := grayfed(t, "get", "instances", "greeter", "--edge", d.admin[0])
		if !strings.Contains(got.stdout, " healthy ") {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
	eventually(t, "the call is answered", func() error {
		out, err := shell(block(5, "sh")).CombinedOutput()
		if err == nil && !strings.Contains(string(out), `"status": "SERVING"`) {
			err = fmt.Errorf("%s", out)
		}
		return err
	})
}
