package config

import (
	"errors"

	host "eigenshift/internal/wit/wasi_config_store"
)

func get(key string) (string, bool, error) {
	result := host.Get(key)
	if !result.IsErr() {
		value, ok := result.Ok().Get()
		return value, ok, nil
	}
	if result.Err().Tag() == host.Error_Upstream {
		return "", false, errors.New("config: " + result.Err().Upstream())
	}
	return "", false, errors.New("config: " + result.Err().Io())
}
