package rdq

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"strconv"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

const (
	cancelRequestCode = 80877102
	sslRequestCode    = 80877103
)

// hangUp ends the transaction of a connection that another goroutine may be using. Closing rolls
// back only once the statement has ended, so it cancels that first: a pooler passes a cancel on
// only while the connection is open.
func hangUp(conn *pgx.Conn) {
	ctx, stop := context.WithTimeout(context.Background(), cancelGrace)
	defer stop()
	own, config := conn.PgConn(), &conn.Config().Config
	var requests sync.WaitGroup
	requests.Go(func() { own.CancelRequest(ctx) })
	// Except after Connect2, pgx dials the address that the socket reports. With a tunnel or a proxy,
	// that is not the address which was dialed. A server ignores a cancel whose key it does not know.
	if conn.Config().Connect2Options == nil {
		_, isEncrypted := own.Conn().(*tls.Conn)
		dialed, reported := addresses(ctx, config, isEncrypted), own.Conn().RemoteAddr()
		if _, isDirect := dialed[address{reported.Network(), reported.String()}]; !isDirect {
			for server, encryption := range dialed {
				requests.Go(func() { sendCancel(ctx, own, config, server, encryption) })
			}
		}
	}
	requests.Wait()
	own.Conn().Close()
}

type address struct{ network, name string }

// addresses returns what pgx gives to the dialer of a configuration, each with its TLS. A cancel is
// encrypted if its connection is, because it has that connection's key.
func addresses(ctx context.Context, config *pgconn.Config, isEncrypted bool) map[address]*tls.Config {
	all := map[address]*tls.Config{}
	for _, server := range append(config.Fallbacks, &pgconn.FallbackConfig{Host: config.Host, Port: config.Port, TLSConfig: config.TLSConfig}) {
		if isEncrypted != (server.TLSConfig != nil) {
			continue
		}
		network, path := pgconn.NetworkAddress(server.Host, server.Port)
		names := []string{path}
		if network != "unix" {
			names, _ = config.LookupFunc(ctx, server.Host)
		}
		for _, name := range names {
			if _, _, err := net.SplitHostPort(name); err != nil && network != "unix" {
				name = net.JoinHostPort(name, strconv.Itoa(int(server.Port)))
			}
			all[address{network, name}] = server.TLSConfig
		}
	}
	return all
}

// sendCancel sends PostgreSQL's CancelRequest, which the server answers by hanging up.
func sendCancel(ctx context.Context, own *pgconn.PgConn, config *pgconn.Config, server address, encryption *tls.Config) {
	socket, err := config.DialFunc(ctx, server.network, server.name)
	if err != nil {
		return
	}
	// The sockets of an SSH tunnel have no deadlines.
	context.AfterFunc(ctx, func() { socket.Close() })
	channel := socket
	if encryption != nil {
		if config.SSLNegotiation != "direct" {
			var answer [1]byte
			binary.Write(socket, binary.BigEndian, []uint32{8, sslRequestCode})
			if io.ReadFull(socket, answer[:]); answer[0] != 'S' {
				return
			}
		}
		channel = tls.Client(socket, encryption)
	}
	key := own.SecretKey()
	request, _ := binary.Append(nil, binary.BigEndian, []uint32{uint32(12 + len(key)), cancelRequestCode, own.PID()})
	if _, err := channel.Write(append(request, key...)); err == nil {
		io.Copy(io.Discard, channel)
	}
}
