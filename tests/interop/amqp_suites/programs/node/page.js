// Runs the AMQP example of docs/clients/node.md.
// EXAMPLE
