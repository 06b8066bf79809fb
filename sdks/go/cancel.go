package rdq

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const cancelRequestCode = 80877102

// hangUp ends the transaction of a connection that another goroutine may be using. Closing rolls
// back only once the statement has ended, so it cancels that first: a pooler passes a cancel on
// only while the connection is open.
func hangUp(conn *pgx.Conn) {
	ctx, stop := context.WithTimeout(context.Background(), cancelGrace)
	defer stop()
	own, config := conn.PgConn(), &conn.Config().Config
	var requests sync.WaitGroup
	requests.Go(func() { own.CancelRequest(ctx) })
	// pgx dials the address that the socket reports. With a tunnel or a proxy, that is not the
	// address which was dialed. A server ignores a cancel whose key it does not know.
	dialed, reported := addresses(ctx, config), own.Conn().RemoteAddr()
	if !slices.Contains(dialed, address{reported.Network(), reported.String()}) {
		for _, server := range dialed {
			requests.Go(func() { sendCancel(ctx, own, config.DialFunc, server) })
		}
	}
	requests.Wait()
	own.Conn().Close()
}

type address struct{ network, name string }

// addresses returns what pgx gives to the dialer of a configuration.
func addresses(ctx context.Context, config *pgconn.Config) (all []address) {
	for _, server := range append(config.Fallbacks, &pgconn.FallbackConfig{Host: config.Host, Port: config.Port}) {
		network, path := pgconn.NetworkAddress(server.Host, server.Port)
		names := []string{path}
		if network != "unix" {
			names, _ = config.LookupFunc(ctx, server.Host)
		}
		for _, name := range names {
			if _, _, err := net.SplitHostPort(name); err != nil && network != "unix" {
				name = net.JoinHostPort(name, strconv.Itoa(int(server.Port)))
			}
			if found := (address{network, name}); !slices.Contains(all, found) {
				all = append(all, found)
			}
		}
	}
	return all
}

// sendCancel sends PostgreSQL's CancelRequest, which the server answers by hanging up.
func sendCancel(ctx context.Context, own *pgconn.PgConn, dial pgconn.DialFunc, server address) {
	socket, err := dial(ctx, server.network, server.name)
	if err != nil {
		return
	}
	// The sockets of an SSH tunnel have no deadlines.
	context.AfterFunc(ctx, func() { socket.Close() })
	key := own.SecretKey()
	request, _ := binary.Append(nil, binary.BigEndian, []uint32{uint32(12 + len(key)), cancelRequestCode, own.PID()})
	if _, err := socket.Write(append(request, key...)); err == nil {
		io.Copy(io.Discard, socket)
	}
}
