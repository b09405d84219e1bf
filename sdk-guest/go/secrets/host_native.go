//go:build !wasip1

package secrets

import "eigenshift/internal/fake"

func get(name string) (string, error) {
	host, err := fake.Current()
	if err != nil {
		return "", err
	}
	value, ok := host.Secret(name)
	if !ok {
		return "", errUnknown
	}
	return value, nil
}
