module eigenshift

go 1.25
