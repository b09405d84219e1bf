module example.com/shared-scores-go

go 1.25

require eigenshift v0.0.0

replace eigenshift => ../../../../sdk-guest/go
