# Stores an order and submits its task in one transaction: either both exist, or neither does.
require "json"
require "pg"

order = Integer(ARGV.fetch(0))
task_id = PG.connect.transaction do |db|
  task = db.exec_params("select rdq.submit('shop', 'charge', $1::json)", [{order:}.to_json])
  db.exec_params("insert into orders (id) values ($1)", [order])
  task.getvalue(0, 0)
end
puts "submitted #{task_id}"
