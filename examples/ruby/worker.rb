# A complete worker for rdq. It runs one task at a time; examples/README.md explains the loop.
require "json"
require "net/http"
require "pg"

# Your handlers. Each gets the payload as bytes, and fails by raising.
HANDLERS = {
  "charge" => ->(payload) { puts "charged order #{JSON.parse(payload).fetch("order")}" },
  "fetch" => lambda do |payload| # for rdq-runner certify-worker
    body = Net::HTTP.get(URI(payload))
    raise body unless body == "ok"
  end
}.freeze

class Worker
  QUEUES = ENV.fetch("RDQ_QUEUES", "shop").split
  POLL = Float(ENV.fetch("RDQ_POLL_INTERVAL", 5))
  MOMENT = 0.1
  NAME = "#{Socket.gethostname}:#{Process.pid}"
  KILLED = [{type: "Crash", message: "the thread of the handler ended without a result"}.to_json].freeze
  EXCHANGE = <<~SQL
    select task_id, claim_token, handler, payload, claim_refused,
      date_part('epoch', lease_expires_at - claimed_at) as lease
    from rdq.exchange($1::uuid[], $2::uuid[], $3::jsonb[], $4::text[], $5, $6)
  SQL

  Attempt = Struct.new(:id, :token, :lease, :thread)

  def initialize
    @attempt = nil # survives a lost connection, until its report has been answered
    @woken = false # whether there was a task or a notice since the last claim began
    @stopping = false
    @next_tick = now
  end

  def stop = @stopping = true

  def run
    until finished?
      begin
        @db = PG.connect(connect_timeout: 10, keepalives_idle: 10, keepalives_interval: 5, tcp_user_timeout: 30_000)
        @db.exec("listen rdq_due")
        turn until finished?
      rescue PG::Error => error
        warn "trying again: #{error.message.lines.first}"
        sleep 1
      ensure
        @db&.close
        @db = nil
      end
    end
  end

  private

  def finished? = @stopping && !@attempt

  def turn
    receive_notices(0)
    longest_sleep = @woken ? MOMENT : POLL # while workers are busy, not every task is announced
    @attempt&.thread&.alive? ? heartbeat : exchange
    tick if now >= @next_tick
    @attempt ? @attempt.thread.join([@attempt.lease / 3, POLL].min) : idle(longest_sleep)
  end

  def exchange
    @woken = false
    report = @attempt ? [[@attempt.id], [@attempt.token], @attempt.thread.value || KILLED] : [[], [], []]
    rows = query(EXCHANGE, *report, QUEUES, NAME, @attempt && @stopping ? 0 : 1)
    @attempt = nil
    rows.each do |row|
      warn "claim refused: #{row["claim_refused"]}" if row["claim_refused"]
      start(row) if row["claim_token"]
    end
  end

  def start(task)
    @woken = true
    id, token = task.values_at("task_id", "claim_token")
    if (handler = HANDLERS[task["handler"]])
      payload = PG::Connection.unescape_bytea(task["payload"])
      @attempt = Attempt.new(id, token, Float(task["lease"]), Thread.new { [failure_of(handler, payload)] })
    else
      query("select rdq.release($1::uuid[], $2::uuid[], 'unknown handler', '1 minute')", [id], [token])
    end
  end

  # Runs a handler, and returns its failure as JSON, or nil if it succeeds.
  def failure_of(handler, payload)
    handler.call(payload)
    nil
  rescue Exception => error # a stack overflow or a LoadError is a failed attempt too
    {type: error.class, message: error.message, stack: error.backtrace&.join("\n")}
      .transform_values { |text| String.new(text.to_s, encoding: "UTF-8").scrub.tr("\0", "\uFFFD") }
      .to_json
  end

  def heartbeat
    return if query("select rdq.heartbeat($1::uuid[], $2::uuid[])", [@attempt.id], [@attempt.token]).any?

    warn "lost task #{@attempt.id}"
    @attempt = nil # the handler runs to its end, because killing a thread is not safe
  end

  def tick
    backlog = query("select from rdq.upkeep() where again_in = '0'").ntuples.positive?
    backlog ? @woken = true : @next_tick = now + POLL
  end

  def idle(longest)
    due_in = query("select date_part('epoch', rdq.next_due_at($1::text[]) - clock_timestamp())", QUEUES).getvalue(0, 0)
    deadline = now + Float(due_in || longest).clamp(MOMENT, longest)
    receive_notices(MOMENT) until @woken || @stopping || now >= deadline
  end

  def receive_notices(seconds)
    seconds = 0 while @db.wait_for_notify(seconds) { |_channel, _pid, queue| @woken ||= QUEUES.include?(queue) }
  end

  def query(sql, *values)
    @db.exec_params(sql, values.map { |value| value.is_a?(Array) ? PG::TextEncoder::Array.new.encode(value) : value })
  end

  def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
end

$stdout.sync = true
worker = Worker.new
%w[TERM INT].each { |signal| trap(signal) { worker.stop } }
worker.run
