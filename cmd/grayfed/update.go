package main

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

func newDrainCommand() *cobra.Command {
	return newUpdateCommand(&cobra.Command{
		Use:   "drain SERVICE/ID...",
		Short: "Stop sending new requests to instances",
		Long: `Draining instances finish their requests in flight and get no new ones. They stay
registered. A drain ends with grayfed undrain, or when the instance registers again.`,
		Example: `  grayfed drain user-service/az1-v2-beta
  grayfed get instances user-service -o json | jq -r '.instances[] | select(.zone=="az1") | .service+"/"+.id' | xargs grayfed drain`,
	}, updateCommand{
		update: federation.InstanceUpdate{Draining: new(true)},
		result: func(*api.Instance) string { return "is draining" },
	})
}

func newUndrainCommand() *cobra.Command {
	return newUpdateCommand(&cobra.Command{
		Use:     "undrain SERVICE/ID...",
		Short:   "Send new requests to drained instances again",
		Long:    `Reverts grayfed drain, so that the instances get new requests again.`,
		Example: `  grayfed undrain user-service/az1-v2-beta`,
	}, updateCommand{
		update: federation.InstanceUpdate{Draining: new(false)},
		result: func(*api.Instance) string { return "is no longer draining" },
	})
}

func newWeightCommand() *cobra.Command {
	return newUpdateCommand(&cobra.Command{
		Use:   "weight SERVICE/ID... WEIGHT",
		Short: "Change the share of requests that instances get",
		Long: `Sets the weight of instances, 0 to 1000. An instance with weight 50 gets half as many
requests as one with weight 100, the default. With weight 0 it gets no new requests.
Requests in flight, open connections and health checks are not affected.

The weight overrides the one that the instance registered with, even after the instance
restarts. To remove the override, set the registered weight, which grayfed get instances
shows.`,
		Example: `  grayfed weight user-service/az1-v2-beta 10
  grayfed weight user-service/az1-v1 user-service/az2-v1 0`,
	}, updateCommand{
		takesWeight: true,
		result: func(i *api.Instance) string {
			if i.Weight == 0 {
				return "has weight 0: it gets no new requests"
			}
			return "has weight " + strconv.Itoa(i.Weight)
		},
	})
}

// updateCommand is a command that changes registered instances.
type updateCommand struct {
	update      federation.InstanceUpdate
	takesWeight bool                       // the last argument is a weight for update
	result      func(*api.Instance) string // describes an instance after the update
}

func newUpdateCommand(command *cobra.Command, u updateCommand) *cobra.Command {
	var to connection
	var as format
	var keys []federation.Key
	command.Long += "\n\nIf an instance cannot be changed, the others are still changed, and the exit code is 1."
	command.Args = func(_ *cobra.Command, args []string) (err error) {
		if len(args) == 0 || u.takesWeight && len(args) == 1 {
			return fmt.Errorf("name instances: grayfed %s (grayfed get instances lists them)", command.Use)
		}
		if u.takesWeight {
			weight, err := strconv.Atoi(args[len(args)-1])
			u.update.Weight = &weight
			if err != nil || u.update.Validate() != nil {
				return fmt.Errorf("the last argument is the weight: found %q, allowed 0 to %d", args[len(args)-1], federation.MaxWeight)
			}
			args = args[:len(args)-1]
		}
		keys, err = parseKeys(args)
		return err
	}
	to.attach(command, func(client *api.Client, _ []string) error {
		updated := []api.Instance{}
		var text strings.Builder
		var failed []error
		for _, key := range keys {
			i, err := client.Update(command.Context(), key, u.update, api.WriteOptions{})
			if err != nil {
				failed = append(failed, updateError(key, u.update, err))
				if _, rejected := errors.AsType[*api.Problem](err); !rejected {
					break // the edge does not answer
				}
				continue
			}
			updated = append(updated, *i)
			queued := ""
			if i.Revision == 0 {
				queued = " (queued: etcd does not answer; until it does, only this edge knows)"
			}
			fmt.Fprintf(&text, "%s/%s %s%s\n", i.Service, i.ID, u.result(i), queued)
		}
		return errors.Join(append(failed, as.print(command, map[string]any{"instances": updated}, text.String()))...)
	})
	as.register(command)
	command.ValidArgsFunction = to.live(instanceKeys)
	return command
}

func parseKeys(args []string) ([]federation.Key, error) {
	keys := make([]federation.Key, len(args))
	for n, arg := range args {
		service, id, ok := strings.Cut(arg, "/")
		if !ok || !federation.ValidName(service) || !federation.ValidName(id) {
			return nil, fmt.Errorf("instance: found %q, allowed SERVICE/ID, such as user-service/az1-v1", arg)
		}
		keys[n] = federation.Key{Service: service, ID: id}
	}
	return keys, nil
}

func updateError(key federation.Key, update federation.InstanceUpdate, err error) error {
	if problem, ok := errors.AsType[*api.Problem](err); ok && problem.Status == http.StatusNotFound && problem.Type == api.ProblemNoInstance {
		return fmt.Errorf("%s is not registered; grayfed get instances %s lists those that are", key, key.Service)
	}
	return fmt.Errorf("%s %s: %w", update, key, err)
}
