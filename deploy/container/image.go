package main

import (
	"archive/tar"
	"bytes"
	"debug/elf"
	"encoding/pem"
	"fmt"
	"io"
	"os"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// user is the user and group that the program runs as. It is the number that
// distroless images use, and a number because Kubernetes' runAsNonRoot needs one.
const user = 65532

// release is the metadata of an image.
type release struct {
	version, revision string
	created           time.Time
}

// image returns the image for the platform that the binary is built for.
func (r release) image(binary string) (v1.Image, error) {
	program, err := os.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	architecture, err := builtFor(program)
	if err != nil {
		return nil, err
	}
	files, err := r.files(program)
	if err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(files)), nil
	}, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}
	labels := map[string]string{
		"org.opencontainers.image.title":       "grayfed",
		"org.opencontainers.image.description": "Gray-release federation gateway: one edge in each availability zone",
		"org.opencontainers.image.licenses":    "Apache-2.0",
		"org.opencontainers.image.source":      "https://github.com/grayfed/grayfed",
		"org.opencontainers.image.version":     r.version,
		"org.opencontainers.image.revision":    r.revision,
		"org.opencontainers.image.created":     r.created.Format(time.RFC3339),
	}
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: architecture, Created: v1.Time{Time: r.created},
		RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{
			User:       fmt.Sprintf("%d:%[1]d", user),
			WorkingDir: "/etc/grayfed",
			Entrypoint: []string{"/usr/bin/grayfed"},
			Cmd:        []string{"edge", "-c", "/etc/grayfed/edge.yaml"},
			Env:        []string{"PATH=/usr/bin"},
			// The defaults of listen.address and gossip.bind. The HTTP API listens
			// on loopback until it has TLS and tokens.
			ExposedPorts: map[string]struct{}{"8081/tcp": {}, "7946/tcp": {}, "7946/udp": {}},
			Volumes:      map[string]struct{}{"/var/lib/grayfed": {}},
			StopSignal:   "SIGTERM",
			Labels:       labels,
		},
	})
	if err != nil {
		return nil, err
	}
	image, err = mutate.Append(image, mutate.Addendum{
		Layer:   layer,
		History: v1.History{Created: v1.Time{Time: r.created}, CreatedBy: "grayfed " + r.version},
	})
	if err != nil {
		return nil, err
	}
	image = mutate.ConfigMediaType(mutate.MediaType(image, types.OCIManifestSchema1), types.OCIConfigJSON)
	return mutate.Annotations(image, labels).(v1.Image), nil
}

// builtFor returns the program's architecture, by the name that Go and OCI use.
func builtFor(program []byte) (string, error) {
	file, err := elf.NewFile(bytes.NewReader(program))
	if err != nil {
		return "", err
	}
	names := map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64"}
	if name, known := names[file.Machine]; known {
		return name, nil
	}
	return "", fmt.Errorf("found a program for %s, allowed x86-64 and AArch64", file.Machine)
}

// files returns the image's only layer, a tar archive.
func (r release) files(program []byte) ([]byte, error) {
	var out bytes.Buffer
	archive := tar.NewWriter(&out)
	for _, file := range []struct {
		name  string
		mode  int64
		owner int
		data  []byte
	}{
		{name: "etc/", mode: 0o755},
		{name: "etc/grayfed/", mode: 0o755},
		{name: "etc/ssl/", mode: 0o755},
		{name: "etc/ssl/certs/", mode: 0o755},
		{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: roots()},
		{name: "usr/", mode: 0o755},
		{name: "usr/bin/", mode: 0o755},
		{name: "usr/bin/grayfed", mode: 0o755, data: program},
		{name: "var/", mode: 0o755},
		{name: "var/lib/", mode: 0o755},
		{name: "var/lib/grayfed/", mode: 0o700, owner: user},
	} {
		// A trailing slash makes it a folder.
		header := &tar.Header{Name: file.name, Mode: file.mode, Uid: file.owner, Gid: file.owner, Size: int64(len(file.data)), ModTime: r.created}
		if err := archive.WriteHeader(header); err != nil {
			return nil, err
		}
		if _, err := archive.Write(file.data); err != nil {
			return nil, err
		}
	}
	err := archive.Close()
	return out.Bytes(), err
}

// roots returns Mozilla's root certificates as PEM, for upstreams by https URL.
// They come with a Go module, so that go.sum pins them. Like Debian's
// ca-certificates, it leaves out the constraints that a PEM file cannot express.
func roots() []byte {
	var out bytes.Buffer
	for root := range bundle.Roots() {
		out.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate}))
	}
	return out.Bytes()
}
