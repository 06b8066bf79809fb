<?php
// A complete worker for rdq. It runs one task at a time; examples/README.md explains the loop.
declare(strict_types=1);

// Your handlers. Each fails by throwing. They run in a child process, so that the heartbeats go on meanwhile.
$handlers = [
    'charge' => function (string $payload): void {
        printf("charged order %d\n", json_decode($payload, flags: JSON_THROW_ON_ERROR)->order);
    },
    'fetch' => function (string $payload): void { // for rdq-runner certify-worker
        $noRedirects = stream_context_create(['http' => ['follow_location' => 0]]);
        $body = str_starts_with($payload, 'http://') ? file_get_contents($payload, false, $noRedirects) : false;
        if ($body !== 'ok') {
            throw new RuntimeException((string) $body);
        }
    },
];

/** A child process that runs a handler. It is started anew, because a fork would close our connection at its end. */
final class Attempt
{
    private $process;
    private $pipes;
    private string $outcome = '';
    private bool $running = true;

    public function __construct(public readonly object $task)
    {
        $pipes = [0 => ['pipe', 'r'], 3 => ['pipe', 'w']];
        $this->process = proc_open([PHP_BINARY, __FILE__, $task->handler], $pipes, $this->pipes);
        stream_copy_to_stream($task->payload, $this->pipes[0]);
        fclose($this->pipes[0]);
        stream_set_blocking($this->pipes[3], false); // programs that the handler starts keep this pipe open
    }

    public static function runInChild(callable $handler): void
    {
        try {
            $handler(stream_get_contents(STDIN));
            $outcome = 'ok';
        } catch (Throwable $error) {
            $failure = ['type' => $error::class, 'message' => $error->getMessage(), 'stack' => (string) $error];
            $outcome = json_encode(str_replace("\0", "\u{FFFD}", $failure), JSON_INVALID_UTF8_SUBSTITUTE);
        }
        file_put_contents('php://fd/3', $outcome);
    }

    public function endsWithin(float $seconds): bool
    {
        for ($deadline = hrtime(true) + $seconds * 1e9; ; usleep(5000)) {
            $this->running = $this->running && proc_get_status($this->process)['running'];
            $this->outcome .= stream_get_contents($this->pipes[3]);
            if (!$this->running || hrtime(true) >= $deadline) {
                return !$this->running;
            }
        }
    }

    public function failure(): ?string
    {
        return match (true) {
            $this->outcome === 'ok' => null,
            is_object(json_decode($this->outcome)) => $this->outcome,
            default => '{"type": "Crash", "message": "the process of the handler ended without a result"}',
        };
    }

    public function __destruct()
    {
        if ($this->running) {
            proc_terminate($this->process, SIGKILL);
        }
        proc_close($this->process);
    }
}

final class Worker
{
    private const MOMENT = 0.1;
    private const DSN = 'pgsql:keepalives_idle=10;keepalives_interval=5;tcp_user_timeout=30000';
    // PDO cannot bind arrays, so SQL makes them: of one element if there is a report, and otherwise empty.
    private const EXCHANGE = "
        select task_id, claim_token, handler, payload, claim_refused,
          date_part('epoch', lease_expires_at - claimed_at) as lease
        from rdq.exchange(array_remove(array[?::uuid], null), array_remove(array[?::uuid], null),
          nullif(array[?::jsonb], '{null}'), string_to_array(?, ' '), ?, ?)";

    public bool $stopping = false;
    private PDO $db;
    private ?Attempt $attempt = null; // survives a lost connection, until its report has been answered
    private bool $woken = false; // whether there was a task or a notice since the last claim began
    private float $nextTick = 0;

    public function __construct(private array $handlers, private string $queues, private float $poll) {}

    public function run(): void
    {
        while (!$this->stopping || $this->attempt) {
            try {
                if (!isset($this->db)) {
                    $this->db = new PDO(self::DSN, options: [PDO::PGSQL_ATTR_DISABLE_PREPARES => true]);
                    $this->db->exec('listen rdq_due');
                } else {
                    $this->turn();
                }
            } catch (PDOException $error) {
                error_log('trying again: ' . strtok($error->getMessage(), "\n"));
                unset($this->db);
                sleep(1);
            }
        }
    }

    private function turn(): void
    {
        $this->receiveNotices(0);
        $longestSleep = $this->woken ? self::MOMENT : $this->poll; // while workers are busy, not every task is announced
        $this->attempt && !$this->attempt->endsWithin(0) ? $this->heartbeat($this->attempt->task) : $this->exchange();
        if (hrtime(true) >= $this->nextTick) {
            $backlog = $this->query("select 1 from rdq.upkeep() where again_in = '0'");
            $backlog ? $this->woken = true : $this->nextTick = hrtime(true) + $this->poll * 1e9;
        }
        $this->attempt
            ? $this->attempt->endsWithin(min($this->attempt->task->lease / 3, $this->poll))
            : $this->idle($longestSleep);
    }

    private function exchange(): void
    {
        $this->woken = false;
        $report = [$this->attempt?->task->task_id, $this->attempt?->task->claim_token, $this->attempt?->failure()];
        $room = $this->attempt && $this->stopping ? 0 : 1;
        $rows = $this->query(self::EXCHANGE, [...$report, $this->queues, gethostname() . ':' . getmypid(), $room]);
        $this->attempt = null;
        foreach ($rows as $row) {
            if ($row->claim_refused) {
                error_log("claim refused: $row->claim_refused");
            } elseif ($row->claim_token) {
                $this->start($row);
            }
        }
    }

    private function start(object $task): void
    {
        $this->woken = true;
        if (isset($this->handlers[$task->handler])) {
            $this->attempt = new Attempt($task);
        } else {
            $release = "select rdq.release(array[?::uuid], array[?::uuid], 'unknown handler', '1 minute')";
            $this->query($release, [$task->task_id, $task->claim_token]);
        }
    }

    private function heartbeat(object $task): void
    {
        $heartbeat = 'select rdq.heartbeat(array[?::uuid], array[?::uuid])';
        if (!$this->query($heartbeat, [$task->task_id, $task->claim_token])) {
            error_log("lost task $task->task_id");
            $this->attempt = null; // kills the child
        }
    }

    private function idle(float $longest): void
    {
        $dueIn = "select date_part('epoch', rdq.next_due_at(string_to_array(?, ' ')) - clock_timestamp()) as seconds";
        $seconds = (float) ($this->query($dueIn, [$this->queues])[0]->seconds ?? $longest);
        $deadline = hrtime(true) + min(max($seconds, self::MOMENT), $longest) * 1e9;
        while (!$this->woken && !$this->stopping && hrtime(true) < $deadline) {
            $this->receiveNotices(self::MOMENT);
        }
    }

    private function receiveNotices(float $seconds): void
    {
        while ($notice = $this->db->pgsqlGetNotify(PDO::FETCH_ASSOC, (int) ($seconds * 1000))) {
            $this->woken = $this->woken || in_array($notice['payload'] ?? '', explode(' ', $this->queues), true);
            $seconds = 0;
        }
    }

    private function query(string $sql, array $values = []): array
    {
        $statement = $this->db->prepare($sql);
        $statement->execute($values);
        return $statement->fetchAll(PDO::FETCH_OBJ);
    }
}

if (isset($argv[1])) {
    pcntl_sigprocmask(SIG_BLOCK, [SIGTERM, SIGINT]); // systemd and terminals send these to the child too
    Attempt::runInChild($handlers[$argv[1]]);
} else {
    $worker = new Worker($handlers, getenv('RDQ_QUEUES') ?: 'shop', (float) (getenv('RDQ_POLL_INTERVAL') ?: 5));
    pcntl_async_signals(true);
    pcntl_signal(SIGTERM, fn () => $worker->stopping = true);
    pcntl_signal(SIGINT, fn () => $worker->stopping = true);
    $worker->run();
}
