// A complete worker for rdq. It runs one task at a time; examples/README.md explains the loop.
#:property PublishAot=false
using System.Runtime.InteropServices;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using Npgsql;

// Your handlers. Each fails by throwing. Its token is cancelled if the task is lost.
var http = new HttpClient(new HttpClientHandler { AllowAutoRedirect = false });
var worker = new Worker(new()
{
    ["charge"] = (payload, _) => Console.Out.WriteLineAsync($"charged order {JsonNode.Parse(payload)!["order"]}"),
    ["fetch"] = async (payload, lost) => // for rdq-runner certify-worker
    {
        var body = await http.GetStringAsync(Encoding.UTF8.GetString(payload), lost);
        if (body != "ok") throw new InvalidOperationException(body);
    },
});

using var term = PosixSignalRegistration.Create(PosixSignal.SIGTERM, signal => signal.Cancel = worker.Stopping = true);
Console.CancelKeyPress += (_, key) => key.Cancel = worker.Stopping = true;
await worker.Run();

delegate Task Handler(byte[] payload, CancellationToken lost);

sealed class Worker(Dictionary<string, Handler> handlers)
{
    static readonly string[] Queues = (Environment.GetEnvironmentVariable("RDQ_QUEUES") ?? "shop").Split(' ');
    static readonly int PollMillis = 1000 * int.Parse(Environment.GetEnvironmentVariable("RDQ_POLL_INTERVAL") ?? "5");
    static readonly string Name = $"{Environment.MachineName}:{Environment.ProcessId}";
    const int MomentMillis = 100;
    const string ExchangeSql = """
        select task_id, claim_token, handler, payload, claim_refused, lease_expires_at - claimed_at as lease
        from rdq.exchange($1::uuid[], $2::uuid[], $3::jsonb[], $4::text[], $5, $6)
        """;

    record Claim(Guid[] Ids, Guid[] Tokens, string Handler, byte[] Payload, TimeSpan Lease);
    record Attempt(Claim Claim, Task<string?> Failure, CancellationTokenSource Lost);

    public volatile bool Stopping;
    Attempt? attempt; // survives a lost connection, until its report has been answered
    bool woken; // whether there was a task or a notice since the last claim began
    long nextTick;

    bool Finished => Stopping && attempt is null;

    public async Task Run()
    {
        while (!Finished)
        {
            try
            {
                await using var db = await Database.Source.OpenConnectionAsync();
                db.Notification += (_, notice) => woken |= Queues.Contains(notice.Payload);
                await db.Command("listen rdq_due").ExecuteNonQueryAsync();
                while (!Finished) await Turn(db);
            }
            catch (Exception error)
            {
                Console.Error.WriteLine($"trying again: {error.Message}");
                await Task.Delay(1000);
            }
        }
    }

    async Task Turn(NpgsqlConnection db)
    {
        var longestSleep = woken ? MomentMillis : PollMillis; // while workers are busy, not every task is announced
        await (attempt is { Failure.IsCompleted: false } ? Heartbeat(db, attempt) : Exchange(db));
        if (Environment.TickCount64 >= nextTick)
        {
            if ((bool)(await db.Command("select again_in = '0' from rdq.upkeep()").ExecuteScalarAsync())!) woken = true;
            else nextTick = Environment.TickCount64 + PollMillis;
        }
        if (attempt is null) await Idle(db, longestSleep);
        else await Task.WhenAny(
            attempt.Failure, Task.Delay((int)Math.Min(attempt.Claim.Lease.TotalMilliseconds / 3, PollMillis)));
    }

    async Task Exchange(NpgsqlConnection db)
    {
        woken = false;
        Guid[] ids = attempt?.Claim.Ids ?? [], tokens = attempt?.Claim.Tokens ?? [];
        string?[] failures = attempt is null ? [] : [await attempt.Failure];
        var room = attempt is not null && Stopping ? 0 : 1;
        Claim? claim = null;
        await using (var row = await db.Command(ExchangeSql, ids, tokens, failures, Queues, Name, room).ExecuteReaderAsync())
        {
            while (await row.ReadAsync())
            {
                if (row["claim_refused"] is string refused) Console.Error.WriteLine($"claim refused: {refused}");
                if (row["task_id"] is Guid id && row["claim_token"] is Guid token)
                    claim = new([id], [token], (string)row["handler"], (byte[])row["payload"], (TimeSpan)row["lease"]);
            }
        }
        attempt = null; // only now, because rows arrive before the commit
        if (claim is not null) await Start(db, claim);
    }

    async Task Start(NpgsqlConnection db, Claim claim)
    {
        woken = true;
        if (handlers.TryGetValue(claim.Handler, out var handler))
        {
            var lost = new CancellationTokenSource();
            attempt = new(claim, Task.Run(() => FailureOf(handler, claim.Payload, lost.Token)), lost);
            return;
        }
        const string release = "select rdq.release($1::uuid[], $2::uuid[], 'unknown handler', '1 minute')";
        await db.Command(release, claim.Ids, claim.Tokens).ExecuteNonQueryAsync();
    }

    /// <summary>Runs a handler, and returns its failure as JSON, or null if it succeeds.</summary>
    static async Task<string?> FailureOf(Handler handler, byte[] payload, CancellationToken lost)
    {
        try
        {
            await handler(payload, lost);
            return null;
        }
        catch (Exception error)
        {
            // The serializer replaces unpaired surrogates.
            var (message, stack) = (error.Message.Replace('\0', '\uFFFD'), error.ToString().Replace('\0', '\uFFFD'));
            return JsonSerializer.Serialize(new { type = error.GetType().FullName, message, stack });
        }
    }

    async Task Heartbeat(NpgsqlConnection db, Attempt running)
    {
        var renew = db.Command("select rdq.heartbeat($1::uuid[], $2::uuid[])", running.Claim.Ids, running.Claim.Tokens);
        if (await renew.ExecuteScalarAsync() is not null) return;
        Console.Error.WriteLine($"lost task {running.Claim.Ids[0]}");
        attempt = null;
        await running.Lost.CancelAsync();
    }

    async Task Idle(NpgsqlConnection db, int longest)
    {
        const string dueIn = "select least(1000 * date_part('epoch', rdq.next_due_at($1) - clock_timestamp()), $2)";
        var millis = (double)(await db.Command(dueIn, Queues, longest).ExecuteScalarAsync())!;
        var deadline = Environment.TickCount64 + Math.Max(millis, MomentMillis);
        while (!woken && !Stopping && Environment.TickCount64 < deadline) await db.WaitAsync(MomentMillis);
    }
}
