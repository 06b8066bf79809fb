package rdq

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// Without a limit for each host, a frozen first host would use up the time of all.
	hostPatience = patience / 3
	// How many statements a session keeps the descriptions of, for use behind a pooler.
	descriptions = 32
)

// A URL has parameters from the first question mark after its user and password.
var connectionURL = regexp.MustCompile(`(?s)^postgres(?:ql)?://(?:[^@/]*@)?[^?]*(\?.*)?$`)

// connectLike opens a connection as a pool does, which keeps its notifications for its owner.
// It changes config, which must be a copy.
func connectLike(ctx context.Context, config *pgxpool.Config, hear func(*pgconn.Notice)) (*pgx.Conn, error) {
	also := func(theirs pgconn.NoticeHandler) pgconn.NoticeHandler {
		return func(conn *pgconn.PgConn, notice *pgconn.Notice) {
			hear(notice)
			if theirs != nil {
				theirs(conn, notice)
			}
		}
	}
	given := config.ConnConfig
	// A pool of New2 has no parsed configuration, only what it passes to Connect2.
	if options := given.Connect2Options; options != nil {
		options.OnNotice, options.OnNotification = also(options.OnNotice), nil
		options.DescriptionCacheCapacity = new(descriptions)
		if options.ConnStringAllowedKeys != nil {
			options.ConnStringAllowedKeys = append(options.ConnStringAllowedKeys, "connect_timeout")
		}
		return pgx.Connect2(ctx, withHostPatience(given.Connect2String), *options)
	}
	if config.BeforeConnect != nil {
		if err := config.BeforeConnect(ctx, given); err != nil {
			return nil, err
		}
	}
	given.OnNotice, given.OnNotification = also(given.OnNotice), nil
	given.DescriptionCacheCapacity = descriptions
	given.ConnectTimeout = cmp.Or(given.ConnectTimeout, hostPatience)
	return pgx.ConnectConfig(ctx, given)
}

// withHostPatience gives a connection string a connect_timeout, unless it or the environment has one.
// Connect2 has no option for that.
func withHostPatience(text string) string {
	if strings.Contains(text, "connect_timeout") || os.Getenv("PGCONNECT_TIMEOUT") != "" {
		return text
	}
	setting := fmt.Sprintf("connect_timeout=%.0f", hostPatience.Seconds())
	url := connectionURL.FindStringSubmatch(text)
	switch {
	case url == nil:
		return setting + " " + text
	case url[1] == "":
		return text + "?" + setting
	case url[1] == "?" || strings.HasSuffix(text, "&"):
		return text + setting
	}
	return text + "&" + setting
}
