module decisions

go 1.27

require github.com/cedar-policy/cedar-go v1.9.5

require (
	github.com/go-json-experiment/json v1.27.2 // indirect
	golang.org/x/exp v0.0.0-20261211212107-2c960c75c82f // indirect
)
