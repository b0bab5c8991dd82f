module github.com/labrys-rs/labrys/sdk/go

go 1.18
