// Command container writes grayfed's OCI image, without a container engine: one
// layer with the static binary, the root certificates and the folders that an
// edge uses. The same binaries give the same bytes.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

const usage = "usage: container -out DIR -version VERSION [flags] BINARY..., one binary for each platform"

func main() {
	var of release
	out := flag.String("out", "", "folder for the image")
	flag.StringVar(&of.version, "version", "", "version of the program")
	flag.StringVar(&of.revision, "revision", "", "commit that it was built from")
	created := flag.Int64("created", 0, "time of the image in seconds since 1970")
	flag.Usage = func() {
		fmt.Fprintln(flag.CommandLine.Output(), usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	of.created = time.Unix(*created, 0).UTC()
	if err := write(*out, of, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "container:", err)
		os.Exit(1)
	}
}

// write puts two forms of the image into the folder out: oci is an image layout
// for all platforms, to be pushed to a registry; grayfed-ARCH.tar is what docker
// load and podman load read. Pass one binary per platform.
func write(out string, of release, binaries []string) error {
	if out == "" || of.version == "" || len(binaries) == 0 {
		return errors.New(usage)
	}
	index := filepath.Join(out, "oci")
	if err := os.RemoveAll(index); err != nil { // otherwise old images would stay in it
		return err
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	var platforms []mutate.IndexAddendum
	for _, binary := range binaries {
		image, err := of.image(binary)
		if err != nil {
			return fmt.Errorf("%s: %w", binary, err)
		}
		config, err := image.ConfigFile()
		if err != nil {
			return err
		}
		tag, err := name.NewTag("grayfed:" + of.version)
		if err != nil {
			return err
		}
		if err := tarball.WriteToFile(filepath.Join(out, "grayfed-"+config.Architecture+".tar"), tag, image); err != nil {
			return err
		}
		platforms = append(platforms, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: config.Platform()}})
	}
	path, err := layout.Write(index, empty.Index)
	if err != nil {
		return err
	}
	return path.AppendIndex(mutate.AppendManifests(empty.Index, platforms...),
		layout.WithAnnotations(map[string]string{"org.opencontainers.image.ref.name": of.version}))
}
