package log

import (
	"eigenshift/internal/fault"
	host "eigenshift/internal/wit/eigenshift_avs_log"
)

func emit(level uint8, message string) { host.Emit(level, fault.String(message)) }
