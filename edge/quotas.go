package edge

import (
	"context"
	"crypto/tls"
	"fmt"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/edge/quota/redis"
)

// newQuotas creates the store that the limits of all routes use.
func (e *Edge) newQuotas(context.Context) error {
	opts := quota.Options{MaxKeys: e.bootstrap.Quotas.MaxKeys, Registerer: e.metrics, Log: e.log}
	if c := e.bootstrap.Redis; c != nil {
		const minSecret = 16
		if c.KeyFile != "" {
			secret, err := firstLine(c.KeyFile)
			if err != nil {
				return fmt.Errorf("read redis.key_file: %w", err)
			}
			if opts.Secret = []byte(secret); len(secret) < minSecret {
				return fmt.Errorf("redis.key_file %s has %d characters, at least %d are needed", c.KeyFile, len(secret), minSecret)
			}
		}
		client, err := e.newRedis(c)
		if err != nil {
			return err
		}
		e.opened.push("redis", client.Close)
		opts.Redis, opts.Timeout = client, c.Timeout
	}
	e.quotas = filter.Singleton(e.filters, func() *quota.Store { return quota.NewStore(opts) })
	return nil
}

func (e *Edge) newRedis(c *config.Redis) (_ *redis.Client, err error) {
	opts := redis.Options{
		Addresses: c.Addresses, Cluster: c.Cluster, Database: c.Database, Username: c.Username,
		Prefix: c.Prefix, Timeout: c.DialTimeout + c.Timeout,
	}
	if c.PasswordFile != "" {
		opts.Password = func() (string, error) { return firstLine(c.PasswordFile) }
		if _, err := opts.Password(); err != nil {
			return nil, fmt.Errorf("read redis.password_file: %w", err)
		}
	}
	if s := c.Sentinel; s != nil {
		if opts.Master, opts.SentinelUsername = s.Master, s.Username; s.PasswordFile != "" {
			if opts.SentinelPassword, err = firstLine(s.PasswordFile); err != nil {
				return nil, fmt.Errorf("read redis.sentinel.password_file: %w", err)
			}
		}
	}
	if t := c.TLS; t != nil {
		client, err := e.newTLSClient(certs.ClientOptions{Name: "redis", CAFile: t.CAFile, Pair: certs.Pair{CertFile: t.CertFile, KeyFile: t.KeyFile}})
		if err != nil {
			return nil, err
		}
		opts.TLS = func(host string) *tls.Config { return client.Config(host) }
	}
	return redis.New(opts), nil
}
