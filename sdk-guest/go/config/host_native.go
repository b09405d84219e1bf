//go:build !wasip1

package config

import "eigenshift/internal/fake"

func get(key string) (string, bool, error) {
	host, err := fake.Current()
	if err != nil {
		return "", false, err
	}
	value, ok := host.Config(key)
	return value, ok, nil
}
