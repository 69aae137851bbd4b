package native

import (
	"context"
	"sync"

	"quoin/internal/wire"
)

// call is a request that has one reply.
type call struct {
	request wire.Request
	id      uint64
	// The number of the write to the socket that contains the request.
	batch uint64
	// done receives one value when the connection removes the call; nil if reply is set.
	done  chan error
	reply wire.Frame
}

var idleCalls = sync.Pool{New: func() interface{} { return &call{done: make(chan error, 1)} }}

func newCall() *call { return idleCalls.Get().(*call) }

// recycle keeps the memory of a call that no connection refers to.
func (k *call) recycle() {
	if k.request.Len() <= bufferBytes {
		k.reply = wire.Frame{}
		idleCalls.Put(k)
	}
}

// roundTrip sends a request and decodes its reply.
func (c *connection) roundTrip(ctx context.Context, k *call, response interface{}) error {
	if err := c.begin(ctx, k); err != nil {
		return err
	}
	return c.finish(ctx, k, response)
}

func (c *connection) begin(ctx context.Context, k *call) error {
	k.id = c.nextID()
	return c.send(ctx, k.request.Seal(k.id), k)
}

// finish waits for the reply. Frames carry no timeout, because the server's error would race with
// that of the context, which callers expect.
func (c *connection) finish(ctx context.Context, k *call, response interface{}) error {
	var err error
	if ended := ctx.Done(); ended == nil {
		err = <-k.done
	} else {
		select {
		case err = <-k.done:
		case <-ended:
			if c.cancel(k) {
				return contextStatus(ctx)
			}
			err = <-k.done
		}
	}
	if err != nil {
		return err
	}
	return k.reply.Decode(response)
}

// ask makes a call of the client's own.
func (c *connection) ask(ctx context.Context, request, response interface{}) error {
	k := newCall()
	defer k.recycle()
	k.request.Encode(request)
	return c.roundTrip(ctx, k, response)
}

// logIn makes the connection use a token. It waits for the reply, because after some errors the
// next request would be that of the certificate's user.
func (c *connection) logIn(ctx context.Context, token string) error {
	if used, _ := c.token.Load().(string); token == used {
		return nil
	}
	err := c.ask(ctx, wire.Token(token), new(wire.Token))
	if err != nil {
		token = ""
	}
	c.token.Store(token)
	return err
}
