package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/grayfed/grayfed/edge/api"
)

// secretsKey returns the file with the key of the secrets in etcd, from which edges also derive the key
// for release tags. It keeps the key of an earlier run, because etcd still has that run's secrets.
func (l *Lab) secretsKey() (string, error) {
	file := l.secretFile("secrets.key")
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		return file, err
	}
	if err := os.MkdirAll(l.secretFile(""), 0o700); err != nil {
		return "", err
	}
	return file, writeAtomically(file, []byte(newKey()+"\n"))
}

// applySample makes the sample documents the first generation of the default workspace. If the
// workspace has a generation, it changes nothing.
func (l *Lab) applySample(ctx context.Context) error {
	if !l.opts.DocumentsInEtcd {
		return nil
	}
	zone := l.opts.Zones[0].Name
	text, err := os.ReadFile(l.Documents(zone))
	if err != nil {
		return err
	}
	client, err := l.Client(zone)
	if err != nil {
		return err
	}
	defer client.Close()
	sample := api.Proposal{Files: []api.File{{Name: "documents.yaml", Content: string(text)}}, IfGeneration: new(int64(0))}
	sample.Author, sample.Message = "grayfed dev", "the sample documents"
	_, err = client.Propose(ctx, api.DefaultWorkspace, api.ActionApply, sample)
	if p, ok := errors.AsType[*api.Problem](err); ok && p.Type == api.ProblemChanged && p.Generation != nil {
		if l.userDocuments = p.Generation.Number > 1; l.userDocuments {
			l.out.print("lab", fmt.Sprintf("keeping generation %d from an earlier run; the sample documents are in %s", p.Generation.Number, l.Documents(zone)))
		}
		return nil
	}
	return err
}

// following checks that an edge sees all edges run the default workspace, and that it would accept a change.
func (l *Lab) following(ctx context.Context, _ Zone, client *api.Client) error {
	if !l.opts.DocumentsInEtcd {
		return nil
	}
	list, err := client.Workspaces(ctx)
	if err != nil {
		return err
	}
	n := slices.IndexFunc(list.Workspaces, func(w api.Workspace) bool { return w.Name == api.DefaultWorkspace })
	if n < 0 {
		return errors.New("it has no default workspace")
	}
	newest := list.Workspaces[n].Newest
	if l.userDocuments { // they may be in a trial, or rejected
		return nil
	}
	current := slices.DeleteFunc(slices.Clone(newest.Edges), func(e api.EdgeProgress) bool { return e.Status != api.EdgeCurrent })
	if !newest.Done || len(current) != len(l.opts.Zones) {
		return fmt.Errorf("generation %d is %s, and the edges are %+v", newest.Number, newest.State, newest.Edges)
	}
	return nil
}
