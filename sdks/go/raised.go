package rdq

import (
	"errors"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// A sign is a link of a failure's "raised": what one error says of the other side. From these, the
// database decides whether that was merely busy.
type sign struct {
	Status int      `json:"status,omitzero"` // of HTTP
	Reply  int      `json:"reply,omitzero"`  // of SMTP, whose 451 means something else
	Codes  []string `json:"codes,omitzero"`
	Busy   bool     `json:"busy,omitzero"` // for what no code tells
}

// mysqlCodes has the names of MySQL's errors of locks and of too many connections, of which
// its driver has only the numbers.
var mysqlCodes = map[uint64]string{
	1040: "ER_CON_COUNT_ERROR", 1203: "ER_TOO_MANY_USER_CONNECTIONS", 1226: "ER_USER_LIMIT_REACHED",
	1205: "ER_LOCK_WAIT_TIMEOUT", 1213: "ER_LOCK_DEADLOCK",
}

// grpcInDoubt has the codes that leave the work in doubt, as a 500 does, also if they name a wait.
var grpcInDoubt = []string{"CANCELED", "DATA_LOSS", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN"}

// grpcUnconnected matches how grpc-go says that a call has found no connection. It keeps no cause, and
// UNAVAILABLE alone can come after the method has run.
var grpcUnconnected = regexp.MustCompile(`^rpc error: code = Unavailable desc = (last connection error: )?` +
	`(name resolver error|connection error: desc = "transport: ([Ee]rror while dialing|authentication handshake failed))`)

// addSign appends the sign of one error, unless it has none.
func addSign(signs []sign, err error) []sign {
	s := signOf(err)
	if s.Status == 0 && s.Reply == 0 && s.Codes == nil {
		return signs
	}
	return append(slices.Clip(signs), s)
}

func signOf(err error) (s sign) {
	// A method of the error that panics costs only the rest of the sign.
	defer func() { _ = recover() }()
	name := nameOf(err)
	if name == "textproto.Error" || strings.HasPrefix(name, "smtp.") {
		return sign{Reply: statusOf(err)}
	}
	if number := field(err, "Number"); name == "mysql.MySQLError" && mysqlCodes[number.Uint()] != "" {
		return sign{Codes: []string{mysqlCodes[number.Uint()]}}
	}
	if name == "pgconn.ConnectError" {
		// It joins the errors of all its tries, with and without TLS. None has sent a statement.
		if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
			return sign{Codes: []string{refusal.SQLState()}}
		}
	}
	if s.Status = statusOf(err); s.Status != 0 {
		// The second version of AWS's SDK has the code in an error beneath the one with the status.
		s.Codes = serviceCodes(chain(err)...)
		return s
	}
	s.Codes = append(codesOf(err), serviceCodes(err)...)
	s.Codes = slices.Compact(s.Codes)
	if _, ok := retryInfo(err); ok {
		s.Busy = !slices.ContainsFunc(s.Codes, func(code string) bool { return slices.Contains(grpcInDoubt, code) })
	} else {
		s.Busy = slices.Contains(s.Codes, "UNAVAILABLE") && grpcUnconnected.MatchString(err.Error())
	}
	return s
}

// serviceCodes returns the codes with which a vendor says more than with its status. AWS throttles
// with a 400, and an error in a stream comes after a 200.
func serviceCodes(links ...error) (codes []string) {
	add := func(code reflect.Value) {
		code = reflect.Indirect(code)
		if code.Kind() == reflect.String && shortCode.MatchString(code.String()) && !slices.Contains(codes, code.String()) {
			codes = append(codes, code.String())
		}
	}
	for _, link := range links {
		switch link := link.(type) {
		case interface{ ErrorCode() string }:
			add(reflect.ValueOf(link.ErrorCode()))
		case interface{ Code() string }:
			add(reflect.ValueOf(link.Code()))
		}
		switch nameOf(link) {
		case "stripe.Error":
			add(field(link, "Code"))
		case "apierror.Error": // Anthropic
			if kind := reflect.ValueOf(link).MethodByName("Type"); kind.IsValid() {
				add(kind.Call(nil)[0])
			}
		case "types.TransactionCanceledException": // DynamoDB
			if reasons := field(link, "CancellationReasons"); reasons.IsValid() {
				for _, reason := range reasons.Seq2() {
					add(reason.FieldByName("Code"))
				}
			}
		}
	}
	return codes
}
