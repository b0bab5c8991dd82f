module workers

go 1.18

require github.com/labrys-rs/labrys/sdk/go v0.0.0

replace github.com/labrys-rs/labrys/sdk/go => ../../../sdk/go
