openapi: 3.1.0
info:
  title: workmanager
  version: 1.0.0
  summary: A work queue for programs of your own and for iterated SHA-512.
  license: {name: MIT, identifier: MIT}
  description: |
    A job without a `kind` is some bytes (`data`) and a number of `iterations`. Its value is
    `v(iterations)`, where `v1 = SHA-512(data)` and `v(k+1) = SHA-512(v(k))`:
    64 bytes, shown as 128 lower-case hexadecimal digits.

    **The data of such a job is never stored.** It is hashed as it arrives and only `v1`, its
    64-byte SHA-512, is kept. It never reaches a worker, the other node, a log or a backup. A job of one
    iteration is completed at once, since `v1` is its value.

    **Acknowledged is kept.** A 2xx answer to a write is sent after the commit. Its header
    `Workmanager-Durability` is `both`, on the disks of both nodes, or `local`, on the disk of
    this node only, with the cause in `Workmanager-Durability-Reason`. A committed write never
    returns an error, with one exception: a client that asked for `ack=both` gets a 503 if the
    other node does not confirm. That 503 has the header `Workmanager-Durability: local` if the
    write is committed here, and lacks it if nothing was written. A `local` write is replicated
    later; `GET /v1/jobs/{id}?wait=replicated` waits for that.

    **Two nodes.** Either node serves every route, with the same answers once the two are in
    sync. A node that does not have a job asks the other one: it returns 404 only if neither has
    it, and 503 with `Retry-After` while the other node is unreachable. Both nodes accept a
    cursor of `/v1/results` and an `Idempotency-Key`.

    **Safe to send twice.** A write with an `Idempotency-Key` can be repeated, at either node:
    the answer is the same job. Without a key a repeated submit creates a second job.

    **Work of your own.** A job may name a `kind` instead of iterations. Then its data is an
    input that is stored until the job has completed, a worker of yours leases it with
    `POST /v1/work/{kind}` and gives an output, and `value` is the SHA-512 of that. Its program
    and other files may come along: upload them by `PUT /v1/contents/{sha512}`. No node ever runs
    a program.

    **Results.** A returned value never changes. `POST /pullCompleted` returns the newest ones,
    `GET /v1/results` returns all of them in order, after a cursor. Delivery is at least once:
    after the loss of a node a result may be delivered again, so compare ids.

    **Retention.** An ended job and its value are kept for the retention time, 30 days unless
    the operator chose otherwise, counted from the job's end; then both are deleted.
    `GET /v1/status` returns the retention time. `DELETE /v1/jobs/{id}?purge=true` erases them
    at once.

    **Who may call.** Beyond loopback a node requires TLS and a token, `Authorization: Bearer`.
    A client's token may submit, read and cancel jobs; an operator's may call every route.
    Clients of one pair share its queue. On loopback, without keys, a node requires no token,
    and the `Host` header must be a name of loopback or one that the node was given.

    **Limits.** Requests and bytes per second, long polls, streams and connections are limited
    for each token and each address, and open jobs for each client, which is the name of its
    token. Above a limit the answer is 429 with `Retry-After`. A batch is one request; its lines
    count by their bytes and as open jobs. The operator sets the limits. On loopback, without
    keys, there are none.

    **Errors** are `application/problem+json` (RFC 9457) with a stable `code`. A
    wrong value is a 422 whose `errors` list every problem of the request.
servers:
  - {url: /, description: This node. Every node answers every route.}
security:
  - token: []
  - {}
tags:
  - {name: basic, description: 'The basic API: submit a hash job, pull its result, see the backlog.'}
  - {name: jobs, description: 'Submit, read and cancel jobs.'}
  - {name: results, description: Read values.}
  - {name: work, description: 'Work of your own: jobs of a kind, done by your workers.'}
  - {name: status, description: 'The state of the queue, now and live.'}
  - {name: operate, description: For operators and their tools.}
  - {name: documents, description: Pages and documents.}
  - {name: workers, description: 'Between our own programs; these routes may change with them.'}
paths:
  /enqueue:
    put:
      tags: [basic]
      operationId: enqueue
      summary: Submit one job.
      description: |
        The media type selects how the body is read. The bytes are hashed unchanged.

        | curl | media type | the data is |
        |---|---|---|
        | `-F data=@FILE` | `multipart/form-data` | the last part named `data`, a file or a text field |
        | `--json '{"data":"aGk="}'` | `application/json` | the member `data`, in padded standard base64 |
        | `-d data=hello` | `application/x-www-form-urlencoded` | the last field named `data`, if the body starts with `data=` or all other fields are parameters of this route |
        | `--data-binary @FILE -H 'Content-Type: application/octet-stream'` | any other, or none | the whole body |

        `curl -d '{"data":"aGk="}'` does not send a JSON media type, so the whole text is hashed and the
        response has a `Workmanager-Warning` header. Parameters go in the query; a form may supply
        `iterations` if the query does not.

        Empty data is accepted only as a file part; its value is the hash of nothing. The answer
        is 200 and has nothing but the id; its headers have the durability.

        With `kind` the body is the input of a job that your workers do; see `POST
        /v1/work/{kind}`. It may be empty, and the part of a form may be named `file` too.
      parameters:
        - $ref: '#/components/parameters/Iterations'
        - $ref: '#/components/parameters/Kind'
        - $ref: '#/components/parameters/Name'
        - $ref: '#/components/parameters/Run'
        - $ref: '#/components/parameters/Label'
        - $ref: '#/components/parameters/OutputName'
        - $ref: '#/components/parameters/Arg'
        - $ref: '#/components/parameters/Retries'
        - $ref: '#/components/parameters/Cores'
        - $ref: '#/components/parameters/Memory'
        - $ref: '#/components/parameters/Timeout'
        - $ref: '#/components/parameters/Arch'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Checkpoints'
        - $ref: '#/components/parameters/Ack'
        - $ref: '#/components/parameters/IdempotencyKey'
      requestBody:
        required: true
        description: The data, at most 64 MiB unless the operator raised the limit.
        content:
          multipart/form-data:
            schema:
              type: object
              required: [data]
              properties:
                data: {description: A file or a text field., contentMediaType: application/octet-stream}
          application/json:
            schema: {$ref: '#/components/schemas/JSONData'}
            example: {data: aGVsbG8=}
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [data]
              properties:
                data: {type: string, minLength: 1, description: Percent-encoded bytes.}
            example: {data: hello}
          application/octet-stream:
            schema: {description: The raw bytes., contentMediaType: application/octet-stream}
          '*/*':
            schema: {description: The raw bytes., contentMediaType: application/octet-stream}
      responses:
        '200':
          description: The job is durable.
          headers:
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
            Workmanager-Warning: {$ref: '#/components/headers/Warning'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/WorkID'}
              example: {Work ID: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '409': {$ref: '#/components/responses/Conflict'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /pullCompleted:
    post:
      tags: [basic]
      operationId: pullCompleted
      summary: Read the newest results, or consume the oldest.
      description: |
        Without `consume` this only reads: it returns up to `top` results, the newest first, and
        does not wait for more.

        With `consume=true` it returns the oldest results, the oldest first, and no other client
        gets them meanwhile. Once the answer is written they are marked as pulled. If the
        connection breaks or a node is lost, they are delivered again: each result exactly once
        while the nodes are connected, and at least once in every case, so compare ids. A
        consumed result leaves this list; `GET /v1/jobs/{id}` and `GET /v1/results` still have
        it until retention ends.

        Send an `Idempotency-Key`: a repeat, at either node, returns the same results, so you
        lose nothing if the answer does not reach you.

        A node that has fewer results than `top` asks the other one for more. It answers with
        its own if the other does not respond within 1.2 s, and with what arrives within a
        second if the other is slow. Repeat until an answer is empty.

        A consuming answer carries `Workmanager-Durability`. `both`: the nodes are in sync, so
        no other client gets these results, and with a key both have stored which they are.
        `local`: the other node may deliver them too, or not know the key;
        `Workmanager-Durability-Reason` has the cause.

        Failed and cancelled jobs are not in the list and do not count, nor are jobs of a kind:
        see `GET /v1/results?kind=`. A request body is ignored.
      parameters:
        - name: top
          in: query
          required: true
          description: >-
            The most results to return. Zero or less returns an empty list; more than the limit,
            100000 unless the operator changed it, is reduced to it, and the header
            Workmanager-Top-Limit has the limit.
          schema: {type: integer}
          example: 10
        - name: consume
          in: query
          description: '`true` or `1` to consume; `false` or `0`, the default, to read. Letter case is ignored.'
          schema: {type: string, pattern: '^([Tt][Rr][Uu][Ee]|[Ff][Aa][Ll][Ss][Ee]|1|0)$', default: 'false'}
        - $ref: '#/components/parameters/IdempotencyKey'
      responses:
        '200':
          description: The results. Each item has exactly these two keys.
          headers:
            Workmanager-Top-Limit: {$ref: '#/components/headers/TopLimit'}
            Workmanager-Durability: {$ref: '#/components/headers/DurabilityPulled'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content:
            application/json:
              schema:
                type: array
                items: {$ref: '#/components/schemas/PulledResult'}
              example:
                - Work ID: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801
                  Value: 5ab743e5b9704b2ae1584c7b768aba17d98388c1cb56b7c7240a0636157e21251ecb636baff93da58db7ea849c1f8717649a6963162ee8fe66fc9b391a2aa94c
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /status:
    get:
      tags: [basic]
      operationId: oldStatus
      summary: How many jobs wait and how many workers live.
      description: |
        `Jobs` is the number of hash jobs waiting, `Workers` the number of live workers for them.
        Program jobs are counted separately, in `all_kinds`.
        The other keys are those of `GET /v1/status`, from the same snapshot. It costs
        the same at ten jobs and at ten million.
      responses:
        '200': {$ref: '#/components/responses/Status'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs:
    post:
      tags: [jobs]
      operationId: submitJob
      summary: Submit one job.
      description: |
        As JSON, with the data as padded standard base64, or in any other form that
        `PUT /enqueue` takes, with the iterations in the query. A key, in the body or
        in the header, makes the call safe to repeat: the repeat is answered with the
        same job and 200. The same key with other data or iterations is a 409.

        A job with a `kind`, in the body or in the query, is work of your own, and its data is
        the input. In a body of more than 64 KiB of data write `kind` before `data`.
      parameters:
        - name: iterations
          in: query
          description: Required unless the body has it, or there is a `kind`; the body's counts.
          schema: {$ref: '#/components/schemas/Iterations'}
        - $ref: '#/components/parameters/Kind'
        - $ref: '#/components/parameters/Name'
        - $ref: '#/components/parameters/Run'
        - $ref: '#/components/parameters/Label'
        - $ref: '#/components/parameters/OutputName'
        - $ref: '#/components/parameters/Arg'
        - $ref: '#/components/parameters/Retries'
        - $ref: '#/components/parameters/Cores'
        - $ref: '#/components/parameters/Memory'
        - $ref: '#/components/parameters/Timeout'
        - $ref: '#/components/parameters/Arch'
        - name: lease
          in: query
          description: >-
            Lease the job, of a kind, to the caller at once, for so long: it does it itself. The answer
            then has `Workmanager-Lease`, unless the job exists and has ended, or another worker has it.
          schema: {type: string, minLength: 1}
          example: 1m
        - {name: worker, in: query, description: The name of the worker that takes the lease., schema: {type: string, maxLength: 100, pattern: '^[!-~]*$'}, example: w1}
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Checkpoints'
        - $ref: '#/components/parameters/Ack'
        - $ref: '#/components/parameters/IdempotencyKey'
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: '#/components/schemas/SubmitJob'}
            example: {data: aGVsbG8=, iterations: 5, key: order-1}
          '*/*':
            schema: {description: 'The data, in a form of `PUT /enqueue`.', contentMediaType: application/octet-stream}
      responses:
        '200':
          description: This key named a job before; here it is.
          headers: &submitted
            Workmanager-Warning: {$ref: '#/components/headers/Warning'}
            Location: {$ref: '#/components/headers/Location'}
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
            Workmanager-Lease:
              description: The lease that was asked for. Whoever has it may report on the job.
              schema: {type: string, minLength: 1}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
        '201':
          description: The job is new and durable.
          headers: *submitted
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '409': {$ref: '#/components/responses/Conflict'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
    get:
      tags: [jobs]
      operationId: listJobs
      summary: List jobs, a page at a time.
      description: |
        Follow `cursor` while `more` is true. A page may have fewer jobs than `limit`, even
        none, while there are more. Queued jobs are listed node by node, in the order in which
        they will be leased. `apart` is set while the other node does not answer: jobs submitted
        there may be missing, and jobs leased there are listed as queued.

        With a filter or an `order` jobs are listed by age, and the first page has `totals` of all
        states. Completed jobs may come in the order of their ends, and leased ones by ID. Names,
        times and the chains of one client are counted up to 10,000 a state, a search with very many matches finds 1,000,
        and errors of chains are looked for among the newest 2,000 failed jobs: then `at_least` is set.
      parameters:
        - $ref: '#/components/parameters/ByKind'
        - $ref: '#/components/parameters/ByRun'
        - $ref: '#/components/parameters/ByLabel'
        - $ref: '#/components/parameters/ByOwner'
        - $ref: '#/components/parameters/ByError'
        - $ref: '#/components/parameters/ByErrorKey'
        - {name: name, in: query, description: 'Only jobs of this name.', schema: {type: string, maxLength: 1024}}
        - {name: q, in: query, description: 'The beginning of a name, or 4 and more digits of an ID.', schema: {type: string, maxLength: 1024}}
        - {name: since, in: query, description: 'Only jobs that came in since: RFC 3339, a day, or a duration such as `2h` or `7d`.', schema: {type: string, maxLength: 1024}}
        - {name: order, in: query, description: 'Which come first.', schema: {type: string, enum: [oldest, newest]}}
        - name: state
          in: query
          description: Only jobs in this state.
          schema: {$ref: '#/components/schemas/State'}
        - name: limit
          in: query
          description: The most jobs of a page.
          schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
        - name: after
          in: query
          description: The `cursor` of the page before.
          schema: {type: string, maxLength: 512}
      responses:
        '200':
          description: A page of jobs.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/JobList'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/batch:
    post:
      tags: [jobs]
      operationId: submitBatch
      summary: Submit many jobs, one a line.
      description: |
        The body is NDJSON: one `SubmitJob` a line, up to ten million lines of at most 1 MiB.
        The answer is NDJSON too and streams while the body still arrives: one `BatchLine` for
        each line, in the order of the lines; a blank line is counted and not answered. A line
        is answered after its commit. An invalid line gets its own error and the others go on.
        So does a line above the client's limit of open jobs (code `limited`). Lines with and
        without a `kind` may mix.

        With an `Idempotency-Key` header, a line without a `key` gets one: the header, a slash,
        and the number of the line. So you can resend a batch whose connection broke, with the
        same header, and no job is created twice.
      parameters:
        - $ref: '#/components/parameters/Ack'
        - $ref: '#/components/parameters/IdempotencyKey'
        - &leaseNow
          name: lease
          in: query
          description: >-
            Lease the jobs of kinds to the caller at once, for so long: it does them itself. The
            answer then has a `lease`, unless the job exists and has ended, or another worker has it.
          schema: {type: string, minLength: 1}
          example: 1m
        - &leaseAs {name: worker, in: query, description: The name of the worker that takes the lease., schema: {type: string, maxLength: 100, pattern: '^[!-~]*$'}, example: w1}
      requestBody:
        required: true
        content:
          application/x-ndjson:
            schema: {$ref: '#/components/schemas/SubmitJob'}
            example: {data: aGVsbG8=, iterations: 5, key: order-1}
          '*/*':
            schema: {$ref: '#/components/schemas/SubmitJob'}
      responses:
        '200':
          description: One line for each line of the body. The schema is that of one line.
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/BatchLine'}
              example: {line: 1, id: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801, state: queued, durability: local}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/{id}:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [jobs]
      operationId: getJob
      summary: One job, now or when it has ended.
      description: |
        With `wait` the answer comes as soon as the job has ended, or when the wait is over with
        the job as it is then. Ask again to wait longer. With `wait=replicated` it comes as soon
        as the job is on the disks of both nodes, or after 50 s with the job as it is then: see
        `replicated`. Without a peer configured the answer comes at once.

        The answer is 503, not 404, for a job that this node does not have while the other node
        is unreachable.
      parameters:
        - {name: details, in: query, description: 'Adds `command`, `env`, `files`, `input`, `output`, `stdin`, `dir`, `stderr_tail`, `error_key` and `cost`.', schema: {type: boolean}}
        - name: wait
          in: query
          description: >-
            How long to wait for the job's end: seconds, or a duration such as `500ms`, `30s` or
            `1m`; more than 50s is reduced to 50s. Or `replicated`: wait until both nodes have
            the job.
          schema: {type: string, maxLength: 32, default: 0s}
          example: 30s
      responses:
        '200':
          description: The job.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
              example:
                id: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801
                state: completed
                iterations: 5
                done: 5
                priority: 0
                value: 5ab743e5b9704b2ae1584c7b768aba17d98388c1cb56b7c7240a0636157e21251ecb636baff93da58db7ea849c1f8717649a6963162ee8fe66fc9b391a2aa94c
                durability: local
                durability_reason: no peer configured
                replicated: false
                attempts: 1
                node: a
                created_at: '2026-11-25T14:22:01.123456Z'
                finished_at: '2026-11-25T14:22:01.125004Z'
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    delete:
      tags: [jobs]
      operationId: cancelJob
      summary: Cancel a job, or erase it.
      description: |
        An open job becomes `cancelled` and its computation stops. A job that has ended does not
        change. Safe to repeat.

        If the peer has completed the job first, the answer is `completed`. `cancelled` with
        durability `both` is final; with `local` the peer may still complete the job.

        With `purge=true` the job's `v1`, checkpoints and value are erased as well, on both
        nodes, and removed from the database files. Until retention ends the id, the iterations,
        the times and `purged: true` remain. No list of results has a purged job. This cannot be
        undone.
      parameters:
        - name: purge
          in: query
          description: Erase it too.
          schema: {type: string, enum: ['true', 'false', '1', '0'], default: 'false'}
        - $ref: '#/components/parameters/Ack'
      responses:
        '200':
          description: The job as it is now.
          headers:
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/jobs/{id}/retry:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    post:
      tags: [jobs]
      operationId: retryJob
      summary: Try a failed job again.
      description: |
        The same job is `queued` again, with its id, its `Idempotency-Key` and its owner, and
        clients that wait for it keep waiting. It continues from its last kept checkpoint, or
        from `v1`. Safe to repeat: a job that was retried before and has not failed since does
        not change.

        The answer is 409 for any other job that has not failed, a cancelled one too: submit
        that again. It is 503 while the other node runs a release without retries.
      parameters:
        - $ref: '#/components/parameters/Ack'
      responses:
        '200':
          description: The job as it is now.
          headers:
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
              example:
                id: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801
                state: queued
                iterations: 1000000
                done: 1
                priority: 0
                durability: both
                replicated: true
                attempts: 3
                node: a
                created_at: '2026-11-25T14:22:01.123456Z'
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409':
          description: The job has not failed. Code `not_failed`.
          content:
            application/problem+json:
              schema: {$ref: '#/components/schemas/Problem'}
              example:
                title: the job has not failed
                status: 409
                detail: 'job 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801 is completed: there is nothing to retry'
                code: not_failed
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/jobs/{id}/checkpoints:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [jobs]
      operationId: getCheckpoints
      summary: The kept values of a job's chain.
      description: |
        In the order of the chain: `v1`, with `done` 1, then the checkpoints reached so far of a
        job submitted with `checkpoints`, and the value of a completed job. The segments between
        them can be verified in parallel, as `workmanager verify ID FILE` does. A purged job has
        none.
      responses:
        '200':
          description: The checkpoints.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Checkpoints'}
        '404': {$ref: '#/components/responses/NotFound'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/{id}/receipt:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [jobs]
      operationId: getReceipt
      summary: A signed statement of a completed job.
      description: |
        This node signs the statement with its Ed25519 key, whose public half is in the status
        too. `workmanager verify --receipt FILE` checks the signature offline and, given the
        data, recomputes the value: a signature proves the origin of a value, not that it is
        correct.

        The signed bytes are these lines, each ended by a line feed, with one blank after the
        name of the field: `workmanager receipt 1`, `job ID`, `v1 HEX`, `iterations N`,
        `value HEX`, `checkpoints N`, `checkpoints_digest HEX`, `created_at TIME`,
        `finished_at TIME`, `node NAME`, `worker NAME`, the last with nothing after the blank if
        the worker is unknown. The values are spelled as in this answer.
      responses:
        '200':
          description: The receipt.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Receipt'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/NotCompleted'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/{id}/explain:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [jobs]
      operationId: explainJob
      summary: Why a job has its state, and what delays it.
      description: |
        For a queued job: its position in the queue, and the jobs, limits or nodes that delay
        it. The position is an estimate: a long job may start before its turn, and lower
        priorities get a share of the workers.
      responses:
        '200':
          description: The explanation.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Explanation'}
        '404': {$ref: '#/components/responses/NotFound'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/{id}/output:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [work]
      operationId: getOutput
      summary: What the worker gave back.
      description: |
        The bytes, as a file to save. The ETag is their SHA-512, which is also the `value` of the
        job, so `sha512sum` checks them. One range of bytes may be asked for.

        The media type is the worker's only if no browser can run it: text/plain, text/csv, JSON,
        archives, images but SVG, sound and film. Anything else is application/octet-stream.
        `output_type` of the job has what the worker said.
      parameters:
        - $ref: '#/components/parameters/Range'
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200': {$ref: '#/components/responses/File'}
        '206': {$ref: '#/components/responses/PartOfFile'}
        '304':
          description: Your copy is current.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/NotCompleted'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    delete:
      tags: [work]
      operationId: deleteOutput
      summary: Delete the output, and keep the job.
      description: |
        For an output that you have and that takes room. The job stays completed, and its `value`
        says what the output was.
      responses:
        '200':
          description: The job as it is now.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Job'}}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/NotCompleted'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/jobs/{id}/stderr:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [work]
      operationId: getStderr
      summary: The end of what the program said.
      description: |
        At most the last 64 KiB of its standard error, of the latest run that sent any.
      parameters:
        - $ref: '#/components/parameters/Range'
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200': {$ref: '#/components/responses/File'}
        '206': {$ref: '#/components/responses/PartOfFile'}
        '304':
          description: Your copy is current.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/{id}/input:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    get:
      tags: [work]
      operationId: getInput
      summary: What was sent in.
      description: |
        It is kept until the job has completed, and that of a failed job for as long as outputs
        are.
      parameters:
        - $ref: '#/components/parameters/Range'
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200': {$ref: '#/components/responses/File'}
        '206': {$ref: '#/components/responses/PartOfFile'}
        '304':
          description: Your copy is current.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409': {$ref: '#/components/responses/NotCompleted'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/run/{kind}:
    parameters:
      - $ref: '#/components/parameters/KindPath'
    put:
      tags: [work]
      operationId: runJob
      summary: Submit a job of a kind and wait for its output.
      description: |
        The body is the input, in any form that `PUT /enqueue` takes. The answer is the output:

        `curl --fail -T in.wav 'http://127.0.0.1:5000/v1/run/mp3?wait=50s' -o out.mp3`

        Send an `Idempotency-Key`, and the same request again waits for the same job.
      parameters:
        - name: wait
          in: query
          description: >-
            How long to wait for the output: seconds, or a duration such as `500ms` or `30s`. More
            than 50s is reduced to 50s, which is also the default.
          schema: {type: string, maxLength: 32, default: 50s}
          example: 50s
        - $ref: '#/components/parameters/Name'
        - $ref: '#/components/parameters/Run'
        - $ref: '#/components/parameters/Label'
        - $ref: '#/components/parameters/OutputName'
        - $ref: '#/components/parameters/Arg'
        - $ref: '#/components/parameters/Priority'
        - $ref: '#/components/parameters/Retries'
        - $ref: '#/components/parameters/Cores'
        - $ref: '#/components/parameters/Memory'
        - $ref: '#/components/parameters/Timeout'
        - $ref: '#/components/parameters/Arch'
        - $ref: '#/components/parameters/Ack'
        - $ref: '#/components/parameters/IdempotencyKey'
      requestBody:
        description: The input, at most 64 MiB unless the operator changed the limit.
        content:
          '*/*':
            schema: {description: The raw bytes., contentMediaType: application/octet-stream}
      responses:
        '200':
          description: The output of the job.
          headers:
            Workmanager-Warning: {$ref: '#/components/headers/Warning'}
            Workmanager-Job: {$ref: '#/components/headers/Job'}
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
            ETag: {$ref: '#/components/headers/ETag'}
          content: &bytes
            '*/*':
              schema: {description: The bytes., contentMediaType: application/octet-stream}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '409':
          description: >-
            The Idempotency-Key came with other work before (code `conflict`), or the output is not
            kept any more (`not_completed`).
          headers: &waited
            Workmanager-Job: {$ref: '#/components/headers/Job'}
            Workmanager-Durability: {$ref: '#/components/headers/DurabilityAsked'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content: &problem
            application/problem+json:
              schema: {$ref: '#/components/schemas/Problem'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422':
          description: >-
            The job has failed or was cancelled: `detail` has the reason and the end of what the
            program said (code `failed`). Or a value of the request is wrong (`invalid`).
          headers: *waited
          content:
            application/problem+json:
              schema: {$ref: '#/components/schemas/Problem'}
              example:
                type: 'tag:workmanager,2026:failed'
                title: the job has failed
                status: 422
                detail: "job 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801 has failed: exit 1: no such codec"
                code: failed
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503':
          description: >-
            As for any route; with `Workmanager-Job` the job is committed, and the same
            Idempotency-Key waits for it.
          headers:
            Retry-After: {$ref: '#/components/headers/RetryAfter'}
            Workmanager-Job: {$ref: '#/components/headers/Job'}
            Workmanager-Durability: {$ref: '#/components/headers/DurabilityAsked'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content: *problem
        '504':
          description: >-
            The job has not ended within the wait. It goes on; `Location` is its address. Code
            `not_yet`.
          headers:
            Location: {$ref: '#/components/headers/Location'}
            Workmanager-Job: {$ref: '#/components/headers/Job'}
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content: *problem
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/work/{kind}:
    parameters:
      - $ref: '#/components/parameters/KindPath'
    post:
      tags: [work]
      operationId: leaseWork
      summary: Take the next job of a kind.
      description: |
        For your workers, in any language. The body of the answer is the input, its headers name
        the job and the lease:

        `curl -f -X POST -D head -o in 'http://127.0.0.1:5000/v1/work/mp3?wait=50s&lease=10m'`

        Then send the output to `PUT /v1/leases/{lease}`. A client gets its own jobs only. If the
        connection breaks before the input was sent whole, the job is handed back at once; if the
        lease ends without a word, another worker gets it.
      parameters:
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/Lease'
        - $ref: '#/components/parameters/HasCores'
        - $ref: '#/components/parameters/HasMemory'
        - $ref: '#/components/parameters/HasArch'
        - &workerName
          name: worker
          in: query
          description: >-
            The worker's name, up to 100 visible ASCII characters, by default that of its token or
            its address. A job that failed at a worker goes to another first, if there is one.
          schema: {type: string, maxLength: 100, pattern: '^[!-~]*$'}
          example: w1
      responses: &work
        '200':
          description: A job. The body is its input.
          headers:
            Workmanager-Job: {$ref: '#/components/headers/Job'}
            Workmanager-Lease:
              description: The lease. Whoever has it may report on the job.
              required: true
              schema: {type: string, minLength: 1}
            Workmanager-Lease-Seconds: {$ref: '#/components/headers/LeaseSeconds'}
            Workmanager-Name:
              description: The job's name, percent-encoded (UTF-8) unless all of it is visible ASCII without `%`; absent if it has none.
              schema: {type: string, minLength: 1}
            Workmanager-Attempt:
              description: 1 for the first worker that has the job, 2 for the next.
              required: true
              schema: {type: integer, minimum: 1}
            ETag: {$ref: '#/components/headers/ETag'}
          content: *bytes
        '204': {description: No such job waited or came within the wait.}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/work:
    post:
      tags: [work]
      operationId: leaseAnyWork
      summary: Take your next job of any kind.
      description: |
        As `POST /v1/work/{kind}`, for a worker that runs the programs that its jobs name, as
        `workmanager worker --programs` does. It gets the jobs of its own client only, by its token.
        Where no tokens are required the answer is 403: anybody could choose what the worker runs.
      parameters:
        - name: kind
          in: query
          description: Only your jobs of this kind.
          schema: {$ref: '#/components/schemas/Kind'}
        - name: unconfined
          in: query
          description: Set by a worker that runs registered programs without a sandbox, to the sysctl that forbids user namespaces or to `other`.
          schema: {type: string, pattern: '^[a-z0-9_.]{0,64}$'}
        - $ref: '#/components/parameters/Wait'
        - $ref: '#/components/parameters/Lease'
        - $ref: '#/components/parameters/HasCores'
        - $ref: '#/components/parameters/HasMemory'
        - $ref: '#/components/parameters/HasArch'
        - *workerName
      responses: *work
  /v1/contents/{sha512}:
    parameters:
      - $ref: '#/components/parameters/ContentPath'
    head:
      tags: [work]
      operationId: hasContent
      summary: Whether you have uploaded a file, to either node.
      description: |
        It is there if you have uploaded it, or if a job of yours names it, and is then kept for
        another hour. Knowing a hash is no right to a content: one that only others have is not there.
      responses:
        '200': {description: It is there; `Content-Length` is its size.}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    put:
      tags: [work]
      operationId: putContent
      summary: Upload a file for jobs.
      description: |
        A program or another file that is to come along with jobs. Upload it once, then name it in
        the `files` of each job:

        `curl --fail -T model.bin "http://127.0.0.1:5000/v1/contents/$(sha512sum < model.bin | cut -c-128)"`

        It is kept for an hour, and then for as long as a job needs it. The job may be submitted
        to either node. If the node that has the upload restarts or is down, the submit returns 422
        `not_uploaded`: upload it again. Safe to repeat.
      requestBody:
        description: The bytes, at most 64 MiB unless the operator changed the limit.
        content:
          '*/*':
            schema: {description: The raw bytes., contentMediaType: application/octet-stream}
      responses:
        '204': {description: It is there.}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422':
          description: The bytes have another SHA-512 than the path says. Code `invalid`.
          content: *problem
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/jobs/{id}/lease:
    parameters:
      - name: id
        in: path
        required: true
        description: The job's id.
        schema: {$ref: '#/components/schemas/ID'}
    post:
      tags: [work]
      operationId: leaseJob
      summary: Take one job of a kind, to do it yourself.
      description: >-
        The answer has `Workmanager-Lease`, unless the job has ended or another worker has it.
      parameters:
        - $ref: '#/components/parameters/Lease'
        - *leaseAs
      responses:
        '200':
          description: The job.
          headers:
            Workmanager-Lease:
              description: The lease. Whoever has it may report on the job.
              schema: {type: string, minLength: 1}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '409':
          description: 'The job is a chain. Code `not_completed`.'
          content:
            application/problem+json:
              schema: {$ref: '#/components/schemas/Problem'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/outputs/drop:
    post:
      tags: [work]
      operationId: dropOutputs
      summary: Delete the outputs of jobs that you have fetched.
      description: As `DELETE /v1/jobs/{id}/output` does, for up to 1,000 jobs. Those without one stay as they are.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [ids]
              additionalProperties: false
              properties:
                ids: {type: array, maxItems: 1000, items: {$ref: '#/components/schemas/ID'}}
            example: {ids: [0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801]}
      responses:
        '200':
          description: How many there were.
          content:
            application/json:
              schema:
                type: object
                required: [dropped]
                properties:
                  dropped: {type: integer, minimum: 0}
              example: {dropped: 1}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/leases:
    post:
      tags: [work]
      operationId: reportWork
      summary: Report on many leased jobs at once.
      description: |
        For many short jobs with small outputs. The body is NDJSON: one `WorkReport` a line, up to
        1,000 lines and 16 MiB. The answer has one `BatchLine` for each, in their order; a blank line
        is counted and not answered. A job whose lease is over gets an error of its own.
      parameters:
        - $ref: '#/components/parameters/Timing'
      requestBody:
        required: true
        content:
          application/x-ndjson:
            schema: {$ref: '#/components/schemas/WorkReport'}
            example: {lease: AZOixH4hfD6bGl0vYMToAQAAAAG1x0m3, output: SEVMTE8=}
          '*/*':
            schema: {$ref: '#/components/schemas/WorkReport'}
      responses:
        '200':
          description: One line for each line of the body. The schema is that of one line.
          content:
            application/x-ndjson:
              schema: {$ref: '#/components/schemas/BatchLine'}
              example: {line: 1, id: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801, state: completed, durability: local}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/leases/{lease}:
    parameters:
      - $ref: '#/components/parameters/LeasePath'
    get:
      tags: [work]
      operationId: getLease
      summary: What a leased job is to do.
      description: The arguments and variables of the job, and the job itself.
      responses:
        '200':
          description: The job and its action.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/LeasedJob'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '410': {$ref: '#/components/responses/LeaseEnded'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    put:
      tags: [work]
      operationId: completeWork
      summary: Give the output of a leased job.
      description: |
        The body is the output as it is, of any size up to the limit, also empty:

        `curl --fail -T out "http://127.0.0.1:5000/v1/leases/$LEASE"`

        Its Content-Type is kept as the output's media type. Safe to repeat: the first output of a
        job stays, and `value` says which that is. It is taken after the end of the lease too,
        unless the job was cancelled.
        A body may pause for 30 s at most, so write a slow program's output to a file first.
      parameters:
        - $ref: '#/components/parameters/Timing'
      requestBody:
        description: The output, at most 64 MiB unless the operator changed the limit.
        content:
          '*/*':
            schema: {description: The raw bytes., contentMediaType: application/octet-stream}
      responses: &reported
        '200':
          description: The job as it is now.
          headers:
            Workmanager-Durability: {$ref: '#/components/headers/Durability'}
            Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
              example: &completedWork
                id: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801
                state: completed
                iterations: 1
                done: 1
                priority: 0
                value: 5ab743e5b9704b2ae1584c7b768aba17d98388c1cb56b7c7240a0636157e21251ecb636baff93da58db7ea849c1f8717649a6963162ee8fe66fc9b391a2aa94c
                durability: both
                replicated: true
                attempts: 1
                node: a
                created_at: '2026-11-25T14:22:01.123456Z'
                finished_at: '2026-11-25T14:22:09.125004Z'
                kind: mp3
                name: in.wav
                progress: 1
                input_bytes: 1764044
                output_bytes: 160809
                output_type: audio/mpeg
                tries:
                  - {at: '2026-11-25T14:22:02.5Z', seconds: 6.6, worker: w1}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '410': {$ref: '#/components/responses/LeaseEnded'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
    post:
      tags: [work]
      operationId: renewWork
      summary: Keep a lease, and say how far the job is.
      description: The lease lasts for `lease` from now. The body may be missing.
      parameters:
        - $ref: '#/components/parameters/Lease'
      requestBody:
        content:
          '*/*':
            schema:
              type: object
              additionalProperties: false
              properties:
                done: {type: number, minimum: 0, maximum: 1, description: How much of the job is done.}
            example: {done: 0.4}
      responses:
        '200':
          description: The job. Go on.
          headers:
            Workmanager-Lease-Seconds: {$ref: '#/components/headers/LeaseSeconds'}
          content:
            application/json:
              schema: {$ref: '#/components/schemas/Job'}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '410': {$ref: '#/components/responses/LeaseEnded'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    delete:
      tags: [work]
      operationId: failWork
      summary: Say that a leased job has no output.
      description: |
        It is tried again after 1, 4, 16 s and so on, at another worker if there is one, as often
        as its `retries` say; then it has failed. The body, if there is one, is what the program
        said; its last 64 KiB are kept:

        `curl -X DELETE --data-binary @stderr "http://127.0.0.1:5000/v1/leases/$LEASE?reason=exit+1"`
      parameters:
        - $ref: '#/components/parameters/Timing'
        - name: reason
          in: query
          description: Why, for people; by default the last line of the body.
          schema: {type: string}
          example: 'exit 1: no such codec'
        - name: final
          in: query
          description: No other try can help, so there is none.
          schema: {type: string, enum: ['true', 'false', '1', '0'], default: 'false'}
        - name: back
          in: query
          description: The job has not failed; give it to another worker at once, and count nothing.
          schema: {type: string, enum: ['true', 'false', '1', '0'], default: 'false'}
      responses: *reported
  /v1/leases/{lease}/stderr:
    parameters:
      - $ref: '#/components/parameters/LeasePath'
    put:
      tags: [work]
      operationId: keepStderr
      summary: Keep what the program of a leased job said.
      description: Send it before the output. The last 64 KiB are kept.
      requestBody:
        content:
          '*/*':
            schema: {description: The raw bytes., contentMediaType: application/octet-stream}
      responses:
        '204': {description: It is kept.}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '410': {$ref: '#/components/responses/LeaseEnded'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/leases/{lease}/files/{sha512}:
    parameters:
      - $ref: '#/components/parameters/LeasePath'
      - $ref: '#/components/parameters/ContentPath'
    get:
      tags: [work]
      operationId: getLeasedFile
      summary: A file that came along with a leased job.
      description: The action of the job has its path and its SHA-512; see `GET /v1/leases/{lease}`.
      parameters:
        - $ref: '#/components/parameters/Range'
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200': {$ref: '#/components/responses/File'}
        '206': {$ref: '#/components/responses/PartOfFile'}
        '304':
          description: Your copy is current.
          headers:
            ETag: {$ref: '#/components/headers/ETag'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '410': {$ref: '#/components/responses/LeaseEnded'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/results:
    get:
      tags: [results]
      operationId: followResults
      summary: Every result, the oldest first, after a cursor.
      description: |
        Start without `after`; then send the `cursor` of each answer as the next `after`, and
        store it durably. No result is skipped. Each is delivered exactly once while one node
        serves, and at least once when you change nodes. A cursor is valid at both nodes and
        after a restart.

        At the other node some results may repeat, none is missing. A node may not know the
        position of a cursor: after a restore from a backup, after the loss of its disk, or
        because retention deleted results after it. Then the answer begins at the oldest result
        and has `restarted: true`: some results may repeat, some may be gone. The answer is 422
        for text that never was a cursor.

        Reading changes nothing. Consumed results are included, purged ones are not. Results of
        a `kind` have a list of their own, with its own cursors.
      parameters:
        - name: kind
          in: query
          description: Results of this kind of work; without it those of chains.
          schema: {$ref: '#/components/schemas/Kind'}
        - name: after
          in: query
          description: The `cursor` of the answer before. Opaque.
          schema: {type: string, maxLength: 512}
        - name: limit
          in: query
          description: How many at most.
          schema: {type: integer, minimum: 1, maximum: 10000, default: 1000}
        - $ref: '#/components/parameters/Wait'
      responses:
        '200':
          description: A page of results. `cursor` is always there, also when there are none.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ResultList'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/events:
    get:
      tags: [status]
      operationId: events
      summary: "The status, some jobs and the scheduler's decisions, live."
      description: |
        Server-sent events. `you` comes first, with the role and name of the caller. `status` is
        a whole `Status`, as `GET /v1/status` returns it to the same token, at once and then
        about once a second. `progress` comes with it: the progress of up to 64 jobs that this
        node has leased. `job` is a whole `Job`, at once and after each change, for each job in
        the query; `gone` replaces it for a job that this node does not have. Every event is a
        whole snapshot, so a missed one does no harm. An operator of a node with a fleet also
        gets each `decision` of the scheduler, a whole `FleetDecision`, beginning with the
        stored ones, the oldest first; a decision with the `at` of an earlier event is that
        decision, repeated. A comment line keeps an idle connection open. Open one stream per
        page: browsers allow six connections.
      parameters:
        - name: job
          in: query
          description: A job to watch; repeat it for more.
          style: form
          explode: true
          schema:
            type: array
            maxItems: 64
            items: {$ref: '#/components/schemas/ID'}
      responses:
        '200':
          description: The stream. It ends when the node stops; reconnect then.
          content:
            text/event-stream:
              schema: {type: string}
              x-events:
                you: You
                status: Status
                progress: Progress
                decision: FleetDecision
                job: Job
                gone: Gone
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/status:
    get:
      tags: [status]
      operationId: status
      summary: A snapshot of this node and its queue.
      description: |
        The dashboard, the command line and the metrics use the same snapshot. A client gets
        totals: the number of workers and instances, their cost, what limits the fleet, and its
        own open jobs. Only an operator gets the workers, instances, quarantines and decisions:
        for a client `workers_list`, `fleet.instances` and `audit.quarantined` are empty, and
        `fleet.decisions` is absent.
      responses:
        '200': {$ref: '#/components/responses/Status'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/history:
    get:
      tags: [status]
      operationId: history
      summary: How the queue was, for a chart.
      description: |
        Kept in memory since the start of the node that answers: a point each five
        seconds for the last hour, or each minute for the last day.
      parameters:
        - name: span
          in: query
          description: How far back.
          schema: {type: string, enum: [1h, 24h], default: 1h}
      responses:
        '200':
          description: Columns of one length, the oldest point first.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/History'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/audit:
    get:
      tags: [operate]
      operationId: audit
      summary: What operators did, who logged in or enrolled, and who was refused.
      description: |
        The audit log of this node since its start, the newest entry first: the last 1000
        actions of operators and the last 1000 other entries. All of it is in the node's log
        too. No entry has data of a job, or a token. Cancels and purges are included if an
        operator sent them.
      parameters:
        - name: limit
          in: query
          description: How many at most.
          schema: {type: integer, minimum: 1, maximum: 2000, default: 100}
      responses:
        '200':
          description: The newest entries.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/AuditLog'}
              example:
                entries:
                  - {at: '2026-11-26T10:00:00Z', who: ops, role: operator, address: 10.0.0.7, action: drain, target: i-0123456789abcdef0, outcome: done}
                left_out: 0
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
  /v1/fleet:
    get:
      tags: [status]
      operationId: fleet
      summary: The instances that the scheduler owns.
      responses:
        '200':
          description: The fleet. With kind `none` there are no instances.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/FleetStatus'}
              example: {kind: none, instances: [], leader: false, min: 0, max: 0, want: 0, have: 0, running: 0, booting: 0, drain_seconds: 0, boot_seconds: 0, price_per_hour: null, spent_today: 0, launched: 0, refused: 0}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    post:
      tags: [status]
      operationId: orderFleet
      summary: An operator's order to the scheduler.
      description: |
        `drain`: the instance gets no more jobs, returns its jobs with their progress, and ends.
        `terminate`: it ends at once, and other workers continue its jobs from their last
        checkpoint. `pause` and `resume`: while paused, the scheduler launches nothing;
        instances that are not needed still end. The leading node carries out the order within
        ten seconds. Safe to repeat.
      parameters:
        - name: do
          in: query
          required: true
          description: What is to be done.
          schema: {type: string, enum: [drain, terminate, pause, resume]}
        - name: instance
          in: query
          description: For `drain` and `terminate`, the ID of the instance.
          schema: {type: string, maxLength: 128}
      responses:
        '200':
          description: The fleet as it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/FleetStatus'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/runs:
    get:
      tags: [jobs]
      operationId: listRuns
      summary: The jobs of each command.
      description: |
        Runs that go on come first, then the latest. A client gets its own.
      parameters:
        - $ref: '#/components/parameters/ByKind'
        - $ref: '#/components/parameters/ByRun'
        - $ref: '#/components/parameters/ByLabel'
        - $ref: '#/components/parameters/ByOwner'
        - $ref: '#/components/parameters/ByError'
        - $ref: '#/components/parameters/ByErrorKey'
        - {name: limit, in: query, description: 'At most so many.', schema: {type: integer, minimum: 1, maximum: 200, default: 20}}
      responses:
        '200':
          description: As it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/RunList'}
              example: {runs: [{run: episode-12~k3f9, name: episode-12, owner: mara, kinds: [ffmpeg], totals: {queued: 14, leased: 4, completed: 21, failed: 1, cancelled: 0}, output_bytes: 88080384, started_at: '2026-11-26T12:00:00Z', left_seconds: 28}], more: false, owners: [{owner: mara, totals: {queued: 14, leased: 4, completed: 21, failed: 1, cancelled: 0}}]}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/failures:
    get:
      tags: [jobs]
      operationId: listFailures
      summary: Failed jobs by their errors.
      description: |
        Workers and verdict are of the latest 50 jobs of each. Beyond 100 errors of one run the rest are `other errors`.
      parameters:
        - $ref: '#/components/parameters/ByKind'
        - $ref: '#/components/parameters/ByRun'
        - $ref: '#/components/parameters/ByLabel'
        - $ref: '#/components/parameters/ByOwner'
        - $ref: '#/components/parameters/ByError'
        - $ref: '#/components/parameters/ByErrorKey'
        - {name: limit, in: query, description: 'At most so many.', schema: {type: integer, minimum: 1, maximum: 200, default: 20}}
      responses:
        '200':
          description: As it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/FailureList'}
              example: {failures: [{error_key: 'exit 1: No space left on device', jobs: 7, kinds: [ffmpeg], workers: [i-0c3d9e21], first_at: '2026-11-26T12:00:00Z', last_at: '2026-11-26T12:00:00Z', verdict: machine}], more: false}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/kinds:
    get:
      tags: [jobs]
      operationId: listKinds
      summary: Jobs by their kinds.
      description: |
        With who offers each, and the run times of its latest 50 jobs. A client gets its own, without costs.
      parameters:
        - $ref: '#/components/parameters/ByKind'
        - $ref: '#/components/parameters/ByRun'
        - $ref: '#/components/parameters/ByLabel'
        - $ref: '#/components/parameters/ByOwner'
        - $ref: '#/components/parameters/ByError'
        - $ref: '#/components/parameters/ByErrorKey'
        - {name: limit, in: query, description: 'At most so many.', schema: {type: integer, minimum: 1, maximum: 200, default: 20}}
      responses:
        '200':
          description: As it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/KindList'}
              example: {kinds: [{kind: ffmpeg, totals: {queued: 14, leased: 4, completed: 21, failed: 1, cancelled: 0}, workers: [w1], run_seconds: [6.1, 7], left_seconds: 28}], more: false}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/jobs/actions:
    post:
      tags: [jobs]
      operationId: actOnJobs
      summary: Retry, cancel or purge many jobs.
      description: |
        Takes up to 10,000 `ids`, or a `filter`. Without a state that is the failed jobs for `retry` and the
        open ones for `cancel`. If there are more than `expect` nothing is changed (409); jobs that come in
        later are left alone. What takes longer than a second goes on in the background, four actions a caller.
      requestBody:
        required: true
        description: At most 1 MiB.
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ActionRequest'}
            example: {do: retry, filter: {error: No space left}, expect: 7}
      responses:
        '200':
          description: As it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/BulkAction'}
              example: {id: X7KQ2M4NAB5CDEFGHIJK3LMNOP, do: retry, jobs: 7, changed: 7, skipped: 0, ended: true}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '409':
          description: 'More jobs match than `expect` allows; nothing was changed. Code `conflict`.'
          content:
            application/problem+json:
              schema: {$ref: '#/components/schemas/Problem'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/actions/{action}:
    get:
      tags: [jobs]
      operationId: getAction
      summary: How far an action on many jobs is.
      description: |
        Either node answers, until the node that runs the action restarts; the response is 503 while
        that node is unreachable. The changes of an action are durable.
      parameters:
        - {name: action, in: path, required: true, description: Its id., schema: {type: string}}
      responses:
        '200':
          description: As it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/BulkAction'}
              example: {id: X7KQ2M4NAB5CDEFGHIJK3LMNOP, do: retry, jobs: 7, changed: 7, skipped: 0, ended: true}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/runs/heartbeat:
    post:
      tags: [work]
      operationId: runHeartbeat
      summary: Report the progress of a run.
      description: |
        `workmanager run` calls this about twice a second. For 3 s after a heartbeat both nodes count the inputs that have
        no job yet as queued, and show a job that `worker` has leased as queued unless it is in `running`.
      requestBody:
        required: true
        description: At most 2 MiB.
        content:
          application/json:
            schema: {$ref: '#/components/schemas/RunHeartbeat'}
            example: {run: gzip~4f09c2, invocation: k3, kind: gzip, total: 25}
      responses:
        '200':
          description: What the process must obey.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/RunControl'}
              example: {cancelled_jobs: 0}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/queue:
    post:
      tags: [jobs]
      operationId: orderQueue
      summary: Pause or resume the queue, or one kind.
      description: |
        For operators. No worker of either node gets a paused job, and the fleet does not count those that wait.
        Jobs that run go on, and new ones are accepted. A pause survives restarts; to resume without a kind ends all.
      requestBody:
        required: true
        description: At most 4 KiB.
        content:
          application/json:
            schema: {$ref: '#/components/schemas/QueueOrder'}
            example: {pause: true, kind: ffmpeg, reason: a new codec}
      responses:
        '200':
          description: As it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/PauseList'}
              example: {pauses: [{kind: ffmpeg, by: ops, reason: a new codec, at: '2026-11-26T12:00:00Z'}]}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/programs:
    get:
      tags: [work]
      operationId: listPrograms
      summary: The programs that are registered for all clients.
      description: |
        A job whose kind is `NAME` runs the version that was added last when a worker takes it, and
        one of `NAME@VERSION` that version. It may have an input, arguments and files, but no program
        and no variables of its own (403). Workers with a credential get such jobs, and no others,
        from `POST /v1/work`; the action of their lease has the program and its files.
      responses:
        '200':
          description: Every version.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ProgramList'}
              example: {programs: [{kind: resize@2, name: resize, version: '2', default: true, bytes: 812, cores: 1, added_at: '2026-11-26T12:00:00Z'}]}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/programs/{kind}:
    put:
      tags: [work]
      operationId: addProgram
      summary: Register a version of a program.
      description: |
        For operators of nodes that require tokens. Upload its files first, by `PUT /v1/contents/{sha512}`.
        Without a version it gets the next number. A version never changes (409); the same again is
        no change. At most 1,000 versions are registered.
      parameters:
        - {name: kind, in: path, required: true, description: 'NAME@VERSION, or NAME.', schema: {type: string, maxLength: 63}}
      requestBody:
        required: true
        description: At most 64 KiB.
        content:
          application/json:
            schema: {$ref: '#/components/schemas/Registration'}
            example: {command: [gzip, '-9'], expect: 2}
      responses:
        '200':
          description: The version.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ProgramList'}
              example: {programs: [{kind: resize@2, name: resize, version: '2', default: true, bytes: 812, cores: 1, added_at: '2026-11-26T12:00:00Z'}]}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '409':
          description: 'This version exists with other files or settings, or too many are registered. Code `conflict`.'
          content:
            application/problem+json:
              schema: {$ref: '#/components/schemas/Problem'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
    delete:
      tags: [work]
      operationId: removeProgram
      summary: Remove a version of a program, or all.
      description: Jobs that run go on. Those that wait get the version before if they named none, or wait until one is registered.
      parameters:
        - {name: kind, in: path, required: true, description: 'NAME@VERSION, or NAME.', schema: {type: string, maxLength: 63}}
      responses:
        '200':
          description: The versions that were removed.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ProgramList'}
              example: {programs: [{kind: resize@2, name: resize, version: '2', default: false, bytes: 812, cores: 1, added_at: '2026-11-26T12:00:00Z'}]}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /v1/quarantine:
    get:
      tags: [status]
      operationId: quarantine
      summary: The workers that the pair does not trust.
      description: |
        The quarantined workers, the last one first, then those whose quarantine was lifted,
        1024 in all. The node first syncs the list with its peer, for at most a second.
      responses:
        '200':
          description: The list.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/QuarantineList'}
              example: {quarantines: [{worker: w1, state: quarantined, reason: taken out for a look, at: '2026-11-26T12:00:00Z', node: a, by: ops}], replicated: true}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
    post:
      tags: [status]
      operationId: orderQuarantine
      summary: Quarantine a worker, or lift its quarantine.
      description: |
        `add`: no process of that name gets leases from either node. Its jobs are rolled back to
        the last progress that does not depend on it, and its last values are recomputed.
        `lift`: it gets jobs again, and its first reports are checked. The order is durable on
        this node when the answer comes, and reaches the other node within a second, or once the
        two are connected again. Safe to repeat, except that only an existing quarantine can be
        lifted.
      parameters:
        - name: do
          in: query
          required: true
          description: What is to be done.
          schema: {type: string, enum: [add, lift]}
        - name: worker
          in: query
          required: true
          description: The name of the worker. That of a node means the worker inside it too.
          schema: {type: string, minLength: 1, maxLength: 252}
        - name: reason
          in: query
          description: What is shown with it.
          schema: {type: string, maxLength: 256}
      responses:
        '200':
          description: The list as it is now.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/QuarantineList'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /worker/enrol:
    post:
      tags: [workers]
      operationId: enrol
      x-internal: true
      summary: A credential for an enrolment token.
      description: |
        Send the token as `Authorization: Bearer`, and the credential in its place from then on.
        The credential is valid for this name only, at both nodes, for an hour or until its
        token is revoked. Nodes on loopback, without keys, require no credentials and do not
        have this route.
      requestBody:
        required: true
        description: At most 4 KiB.
        content:
          application/json:
            schema:
              type: object
              required: [name]
              properties:
                name: {type: string, minLength: 1, maxLength: 63}
      responses:
        '200':
          description: The credential.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/EnrolReply'}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
  /worker/enrol/instance:
    post:
      tags: [workers]
      operationId: enrolInstance
      x-internal: true
      summary: A credential for an instance of the fleet, without a token.
      description: |
        A worker on EC2 has no secret. It sends the ID of its instance, and the node
        authenticates it through EC2: the instance must be running, have the tags of the fleet
        and that slot, have the private address that the request comes from, and terminate on
        shutdown. The credential is valid for the name of the instance, at both nodes, for a
        quarter of an hour. The answer is 503 for a cause that may pass, such as an instance
        that EC2 does not list yet. Nodes without such a fleet, or that require no credentials,
        do not have this route.
      requestBody:
        required: true
        description: At most 4 KiB.
        content:
          application/json:
            schema:
              type: object
              required: [instance]
              properties:
                instance: {type: string, minLength: 1, maxLength: 63, description: 'Its id, by its metadata.'}
                slot: {type: integer, minimum: 0, maximum: 100000, description: 'By the tag that it was launched with, if its metadata shows tags.'}
      responses:
        '200':
          description: The credential.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/EnrolReply'}
        '400': {$ref: '#/components/responses/Malformed'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '404': {$ref: '#/components/responses/NotFound'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /worker/binary/{arch}:
    get:
      tags: [workers]
      operationId: workerBinary
      x-internal: true
      summary: The program of this node, for an instance to run.
      description: |
        For the node's own architecture this is the running program, for the other one a file of
        the folder `--binaries`. The ETag is its SHA-256. A request may have one range. The node
        serves at most 16 downloads at once.
      parameters:
        - {name: arch, in: path, required: true, description: amd64 or arm64., schema: {type: string, maxLength: 255}}
        - $ref: '#/components/parameters/IfNoneMatch'
        - {name: Range, in: header, description: 'One range of bytes; others are ignored.', schema: {type: string}}
      responses:
        '200':
          description: All of it.
          headers: &program
            ETag: {$ref: '#/components/headers/ETag'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
          content:
            application/octet-stream: {schema: {contentMediaType: application/octet-stream}}
        '206':
          description: The range.
          headers: *program
          content:
            application/octet-stream: {schema: {contentMediaType: application/octet-stream}}
        '304': {$ref: '#/components/responses/NotModified'}
        '404': {$ref: '#/components/responses/NotFound'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /worker/lease:
    post:
      tags: [workers]
      operationId: lease
      x-internal: true
      summary: Leases for a worker in another process.
      description: |
        A lease is the right to compute one job. It expires `ttl` seconds after the last report
        on it. The call waits while no job is queued. One job is always within the capacity,
        however long it is.
      requestBody:
        required: true
        description: At most 64 KiB.
        content:
          application/json:
            schema: {$ref: '#/components/schemas/LeaseRequest'}
      responses:
        '200':
          description: Leases, perhaps none.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/LeaseReply'}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /worker/report:
    post:
      tags: [workers]
      operationId: report
      x-internal: true
      summary: Progress and results of a worker's leases.
      description: |
        Progress renews a lease; a value, a failure or a hand-back ends it. Either node accepts
        every report: a value always, if it has the job, and progress under an expired lease if
        no other worker has the job. Safe to repeat.
      requestBody:
        required: true
        description: At most 10 MiB.
        content:
          application/json:
            schema: {$ref: '#/components/schemas/ReportRequest'}
      responses:
        '200':
          description: A verdict on each report, in their order.
          content:
            application/json:
              schema: {$ref: '#/components/schemas/ReportReply'}
        '400': {$ref: '#/components/responses/Malformed'}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '408': {$ref: '#/components/responses/Timeout'}
        '413': {$ref: '#/components/responses/TooLarge'}
        '415': {$ref: '#/components/responses/Unsupported'}
        '422': {$ref: '#/components/responses/Invalid'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
        '507': {$ref: '#/components/responses/DiskFull'}
  /healthz:
    get:
      tags: [operate]
      operationId: healthz
      summary: Does the node do its work?
      description: 503 if a part of it has stopped, with its name in `detail`. Restart the node then.
      responses:
        '200': {$ref: '#/components/responses/Health'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /readyz:
    get:
      tags: [operate]
      operationId: readyz
      summary: Does this node accept requests?
      description: 200 once the API serves, peer or no peer; 503 while it starts or stops.
      responses:
        '200': {$ref: '#/components/responses/Health'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /metrics:
    get:
      tags: [operate]
      operationId: metrics
      summary: Metrics for Prometheus.
      description: |
        Our names begin with `workmanager_`; `go_` and `process_` are the usual ones. The values
        are those of `GET /v1/status` at the time of the request.
      responses:
        '200':
          description: The text exposition format.
          content:
            text/plain: {schema: {type: string}}
        '401': {$ref: '#/components/responses/Unauthorized'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
        '503': {$ref: '#/components/responses/Unavailable'}
  /v1/openapi.yaml:
    get:
      tags: [documents]
      operationId: openapiYAML
      summary: This document.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: OpenAPI 3.1, as written.
          headers: &document
            ETag: {$ref: '#/components/headers/ETag'}
            Cache-Control: {$ref: '#/components/headers/CacheControl'}
          content:
            application/yaml: {schema: {type: string}}
        '304': {$ref: '#/components/responses/NotModified'}
  /openapi.json:
    get:
      tags: [documents]
      operationId: openapiJSON
      summary: This document, as JSON.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: OpenAPI 3.1, made from the YAML.
          headers: *document
          content:
            application/json: {schema: {type: object}}
        '304': {$ref: '#/components/responses/NotModified'}
  /docs:
    get:
      tags: [documents]
      operationId: docs
      summary: This document, as a page.
      description: It loads nothing from another origin.
      parameters:
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: The page.
          headers: *document
          content:
            text/html: {schema: {type: string}}
        '304': {$ref: '#/components/responses/NotModified'}
  /docs/{name}:
    get:
      tags: [documents]
      operationId: manualPage
      summary: A page of the manual, or one of its pictures.
      parameters:
        - {name: name, in: path, required: true, description: 'With or without `.md`.', schema: {type: string}, example: run}
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: The page.
          headers: *document
          content:
            text/html: {schema: {type: string}}
            image/svg+xml: {schema: {type: string}}
        '304': {$ref: '#/components/responses/NotModified'}
        '404': {$ref: '#/components/responses/NotFound'}
  /redoc:
    get:
      tags: [documents]
      operationId: redoc
      summary: Redirects to /docs.
      responses:
        '307':
          description: See /docs.
          headers:
            Location: {$ref: '#/components/headers/Location'}
          content:
            text/html: {schema: {type: string}}
  /:
    get:
      tags: [documents]
      operationId: dashboard
      summary: The dashboard.
      parameters:
        - &asset {name: asset, in: query, description: 'Return this file of /assets/ instead of the page, so that a page finds its files behind any path of a proxy.', schema: {type: string, maxLength: 255}}
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: The page.
          headers: *document
          content: &page
            text/html: {schema: {type: string}}
            text/javascript: {schema: {type: string}}
            text/css: {schema: {type: string}}
            text/plain: {schema: {type: string}}
            image/svg+xml: {schema: {type: string}}
        '303':
          description: To the login page.
          headers:
            Location: {$ref: '#/components/headers/Location'}
        '304': {$ref: '#/components/responses/NotModified'}
        '404': {$ref: '#/components/responses/NotFound'}
  /login:
    get:
      tags: [documents]
      operationId: loginPage
      summary: Where a browser logs in to the dashboard.
      parameters:
        - *asset
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: The page.
          headers: *document
          content: *page
        '304': {$ref: '#/components/responses/NotModified'}
        '404': {$ref: '#/components/responses/NotFound'}
    post:
      tags: [documents]
      operationId: login
      summary: Log in to the dashboard.
      description: |
        Exchanges a client's or an operator's token for a cookie. It is valid at both nodes for
        12 hours, or until the token is revoked. Programs send the token itself, as
        `Authorization: Bearer`.
      requestBody:
        required: true
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              required: [token]
              properties:
                token: {type: string, minLength: 1}
      responses:
        '303':
          description: To the dashboard, or back to the login page if the token is invalid.
          headers:
            Location: {$ref: '#/components/headers/Location'}
        '400': {$ref: '#/components/responses/Malformed'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '429': {$ref: '#/components/responses/Limited'}
        '500': {$ref: '#/components/responses/Internal'}
  /logout:
    post:
      tags: [documents]
      operationId: logout
      summary: End the session of this browser.
      responses:
        '303':
          description: To the login page.
          headers:
            Location: {$ref: '#/components/headers/Location'}
        '403': {$ref: '#/components/responses/Forbidden'}
        '500': {$ref: '#/components/responses/Internal'}
  /assets/{name}:
    get:
      tags: [documents]
      operationId: asset
      summary: A script, style sheet or picture of the pages.
      parameters:
        - {name: name, in: path, required: true, description: The file's name., schema: {type: string, maxLength: 255}}
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: The file.
          headers: *document
          content:
            text/javascript: {schema: {type: string}}
            text/css: {schema: {type: string}}
            image/svg+xml: {schema: {type: string}}
        '304': {$ref: '#/components/responses/NotModified'}
        '404': {$ref: '#/components/responses/NotFound'}
  /assets/lib/{name}:
    get:
      tags: [documents]
      operationId: library
      summary: A library of the pages, its style sheet, or the licences.
      parameters:
        - {name: name, in: path, required: true, description: The file's name., schema: {type: string, maxLength: 255}}
        - $ref: '#/components/parameters/IfNoneMatch'
      responses:
        '200':
          description: The file.
          headers: *document
          content:
            text/javascript: {schema: {type: string}}
            text/css: {schema: {type: string}}
            text/plain: {schema: {type: string}}
        '304': {$ref: '#/components/responses/NotModified'}
        '404': {$ref: '#/components/responses/NotFound'}
components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: 'Made by `workmanager init` and `workmanager token create`.'}
  parameters:
    ByKind: {name: kind, in: query, description: 'Only jobs of this kind; `sha512` is chains.', schema: {type: string, maxLength: 1024}}
    ByRun: {name: run, in: query, description: 'Only jobs of this run, with or without what follows its `~`.', schema: {type: string, maxLength: 1024}}
    ByLabel: {name: label, in: query, description: 'Only jobs with this label.', schema: {type: string, maxLength: 1024}}
    ByOwner: {name: owner, in: query, description: 'Only jobs of this client.', schema: {type: string, maxLength: 1024}}
    ByError: {name: error, in: query, description: 'Only failed jobs whose `error_key` has this text, in upper or lower case.', schema: {type: string, maxLength: 1024}}
    ByErrorKey: {name: error_key, in: query, description: 'Only failed jobs with exactly this key; may be repeated.', schema: {type: array, items: {type: string}}}
    Iterations:
      name: iterations
      in: query
      description: >-
        Required unless there is a `kind`, and refused with one. How many times SHA-512 is applied, 1 to 9007199254740992 (2^53). A leading plus sign,
        leading zeros, surrounding blanks and single underscores between digits are accepted. If
        the parameter is repeated, the last one counts.
      schema: {type: integer, minimum: 1, maximum: 9007199254740992}
      example: 1000
    Priority:
      name: priority
      in: query
      description: Higher goes first.
      schema: {type: integer, minimum: 0, maximum: 9, default: 0}
    Checkpoints:
      name: checkpoints
      in: query
      description: >-
        How many values of the chain to keep, evenly spaced, for a later verification. They are
        at least 1,000 iterations apart, so a short job keeps fewer, or none: see its
        `checkpoints`. Such a job is always computed from its data, never taken from the result
        cache.
      schema: {type: integer, minimum: 0, maximum: 1000, default: 0}
    Kind:
      name: kind
      in: query
      description: >-
        What kind of work the job is: your workers of that kind do it. Without it the job is a
        chain of hashes.
      schema: {$ref: '#/components/schemas/Kind'}
      example: mp3
    KindPath:
      name: kind
      in: path
      required: true
      description: The kind of work.
      schema: {$ref: '#/components/schemas/Kind'}
      example: mp3
    Name:
      name: name
      in: query
      description: What a job of a kind is called, in lists and as a file; by default as the file that a form has in it.
      schema: {type: string, maxLength: 255}
      example: in.wav
    Timing:
      name: Workmanager-Timing
      in: header
      description: >-
        `WAIT+DURATION` in microseconds: from receiving the lease to the start of the program, and how long
        the program ran. A batch has one for each report, separated by commas. By default an attempt lasts from the lease to the report.
      schema: {type: string}
      example: 2500+1000000
    Run:
      name: run
      in: query
      description: The same for jobs of a kind that belong together. Lists show it up to its last `~`.
      schema: {type: string, maxLength: 255}
      example: episode-12~4f09c2
    Label:
      name: label
      in: query
      description: A text to find a job of a kind by.
      schema: {type: string, maxLength: 255}
      example: podcast
    OutputName:
      name: output_name
      in: query
      description: The name of the file that the output is for.
      schema: {type: string, maxLength: 255}
      example: out.mp3
    Arg:
      name: arg
      in: query
      description: An argument for the program that does a job of a kind. Repeat it for more, in their order.
      schema: {type: array, items: {type: string}}
      example: [-b, 128k]
    Retries:
      name: retries
      in: query
      description: How often a job of a kind is tried again after a failure.
      schema: {type: integer, minimum: 0, maximum: 100, default: 2}
    Cores:
      name: cores
      in: query
      description: How many cores the program of a job of a kind uses. Only workers that have them get the job.
      schema: {type: integer, minimum: 1, maximum: 4096, default: 1}
    Memory:
      name: memory
      in: query
      description: How many bytes of memory it needs. Only workers that have them get the job.
      schema: {type: integer, minimum: 0, maximum: 1125899906842624, default: 0}
    Timeout:
      name: timeout
      in: query
      description: >-
        How long one try may take: seconds, or a duration such as `90s` or `10m`, up to 720h. Workers end the
        program then, which counts as a failure. Without it there is no limit.
      schema: {type: string, maxLength: 32}
      example: 10m
    Arch:
      name: arch
      in: query
      description: The architecture that its program is for, as Go names it. Only such workers get the job.
      schema: {$ref: '#/components/schemas/Arch'}
    HasCores:
      name: cores
      in: query
      description: How many cores you have for the job. Jobs that need more go to others; without it you get them too.
      schema: {type: integer, minimum: 1, maximum: 4096}
    HasMemory:
      name: memory
      in: query
      description: How many bytes of memory you have for it, likewise.
      schema: {type: integer, minimum: 0, maximum: 1125899906842624}
    HasArch:
      name: arch
      in: query
      description: Your architecture, likewise.
      schema: {$ref: '#/components/schemas/Arch'}
    ContentPath:
      name: sha512
      in: path
      required: true
      description: The SHA-512 of the bytes, as `sha512sum` prints it.
      schema: {type: string, pattern: '^[0-9a-fA-F]{128}$'}
    Lease:
      name: lease
      in: query
      description: >-
        For how long the job is yours without another word: seconds, or a duration such as `90s`
        or `10m`, from 1s to 24h.
      schema: {type: string, maxLength: 32, default: 1m}
      example: 10m
    LeasePath:
      name: lease
      in: path
      required: true
      description: The header `Workmanager-Lease` of the answer that gave the job.
      schema: {type: string, minLength: 1}
    Range:
      name: Range
      in: header
      description: One range of bytes, to go on with a download.
      schema: {type: string}
      example: bytes=1048576-
    Ack:
      name: ack
      in: query
      description: >-
        How durable the write must be. By default the node waits up to 300 ms for the other node
        to confirm, and answers with the durability reached. `local` does not wait. `both`
        returns 503, and writes nothing, while the nodes are not in sync, and 503 with
        `Workmanager-Durability: local` if the write is committed here and the other node has
        not confirmed it within 5 s. Then repeat it with the same Idempotency-Key.
      schema: {type: string, enum: [local, both]}
    IdempotencyKey:
      name: Idempotency-Key
      in: header
      description: >-
        Your name for this request, 1 to 255 visible ASCII characters. A repeat with the same
        key, at either node, returns the same job or results and changes nothing. The same key
        with other data or iterations returns 409. While the nodes are disconnected each may
        accept the same key: for the same work the result is one job, for different work one of
        the two jobs is kept once they reconnect.
      schema: {type: string, minLength: 1, maxLength: 255, pattern: '^[!-~]+$'}
      example: order-1
    Wait:
      name: wait
      in: query
      description: >-
        How long to wait: seconds, or a duration such as `500ms`, `30s` or `1m`. More than 50s
        is reduced to 50s.
      schema: {type: string, maxLength: 32, default: 0s}
      example: 30s
    IfNoneMatch:
      name: If-None-Match
      in: header
      description: The ETag of the copy you have.
      schema: {type: string}
  headers:
    WWWAuthenticate:
      description: How to authenticate.
      required: true
      schema: {type: string, const: Bearer realm="workmanager"}
    Warning:
      description: The job was accepted, but the body was probably not read as intended. The text names the fix.
      schema: {type: string}
    Durability:
      description: >-
        `both`: fsynced in the databases of both nodes. `local`: fsynced here, and replicated
        later.
      required: true
      schema: {$ref: '#/components/schemas/Durability'}
      example: both
    DurabilityAsked:
      description: How durable the job is; absent if none was committed.
      schema: {$ref: '#/components/schemas/Durability'}
    Job:
      description: The id of the job; absent if there is none.
      schema: {$ref: '#/components/schemas/ID'}
    LeaseSeconds:
      description: For how many seconds the job is yours without another word.
      required: true
      schema: {type: string, pattern: '^[0-9.]+$'}
      example: '600'
    DurabilityPulled:
      description: >-
        With `consume=true`: `both` if no other client gets these results and, with an
        `Idempotency-Key`, both nodes have stored which they are; else `local`. Absent without
        `consume`, as nothing was written.
      schema: {$ref: '#/components/schemas/Durability'}
      example: both
    DurabilityKept:
      description: '`local` if the job was committed here; absent if nothing was written.'
      schema: {type: string, const: local}
    DurabilityReason:
      description: |
        Why `local`; only with it. It begins with a stable code:

        - `peer_down: …`, the other node does not answer;
        - `catchup: …`, it is connected and still catching up;
        - `peer_slow: …`, it confirmed too slowly, and writes do not wait for it now;
        - `peer_timeout: …`, it did not confirm this write in time, or did not answer;
        - `peer_conflict: …`, the key got other results there while the nodes were disconnected;
        - `ack=local: …`, you asked not to wait;
        - `no peer configured`, this node runs alone.
      schema: {type: string, minLength: 1}
      example: 'peer_down: the peer does not answer'
    RequestID:
      description: Names this request in the log.
      schema: {type: string, minLength: 1}
    RetryAfter:
      description: Seconds to wait before a retry.
      schema: {type: integer, minimum: 0}
      example: 1
    TopLimit:
      description: The limit that replaced `top`; absent if `top` was within it.
      schema: {type: integer, minimum: 0}
    Location:
      description: Where it is.
      schema: {type: string, minLength: 1}
    Allow:
      description: The methods this route allows.
      schema: {type: string, minLength: 1}
    ETag:
      description: A strong entity tag; send it as If-None-Match.
      required: true
      schema: {type: string, pattern: '^"[0-9a-f]+"$'}
    CacheControl:
      description: '`no-cache`: keep a copy, and revalidate it before use.'
      required: true
      schema: {type: string, const: no-cache}
  responses:
    Status:
      description: The snapshot.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Status'}
    Health:
      description: Yes.
      content:
        application/json:
          schema: {$ref: '#/components/schemas/Health'}
          example: {status: ok}
    NotModified:
      description: Your copy is current.
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
        Cache-Control: {$ref: '#/components/headers/CacheControl'}
    File:
      description: The bytes.
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
      content: *bytes
    PartOfFile:
      description: The range of bytes that was asked for.
      headers:
        ETag: {$ref: '#/components/headers/ETag'}
      content: *bytes
    LeaseEnded:
      description: >-
        The job is not this worker's any more: it was cancelled, has ended, or went to another
        worker when the lease was over. Stop, and take the next. Code `lease_ended`.
      content: *problem
    Malformed:
      description: The request cannot be read, for example a form without a boundary. Code `malformed`.
      content: *problem
    NotFound:
      description: >-
        No such job, or retention has deleted it (code `not_found`); no such route (code
        `no_route`).
      content: *problem
    MethodNotAllowed:
      description: The route does not allow this method; Allow lists those that it does. Code `method`. Any route may return it.
      headers:
        Allow: {$ref: '#/components/headers/Allow'}
      content: *problem
    Misdirected:
      description: >-
        The Host header is not a known name of this node, which runs without keys. Add it with
        `node --allow-host`. Code `misdirected`. Any route may return it.
      content: *problem
    Timeout:
      description: The body arrived too slowly. Code `timeout`.
      content: *problem
    Conflict:
      description: This Idempotency-Key came with other data or iterations before. Code `conflict`.
      content: *problem
    NotCompleted:
      description: The job has no value yet, ended without one, or was purged. Code `not_completed`.
      content: *problem
    TooLarge:
      description: The body is over the limit; it is not read to its end. Code `too_large`.
      content: *problem
    Unsupported:
      description: The Content-Encoding or the media type is not supported. Code `unsupported`.
      content: *problem
    Invalid:
      description: A value is wrong; `detail` names the parameter and its limits, `errors` lists all. Code `invalid`.
      content:
        application/problem+json:
          schema: {$ref: '#/components/schemas/Problem'}
          example:
            type: 'tag:workmanager,2026:invalid'
            title: a value is wrong
            status: 422
            detail: 'iterations: 0 is not from 1 to 9007199254740992 (2^53)'
            code: invalid
            errors:
              - loc: [query, iterations]
                msg: 0 is not from 1 to 9007199254740992 (2^53)
                type: value_error.number
    Unauthorized:
      description: >-
        No token was sent, or it is unknown, revoked or expired. Code `unauthorized`. Nodes on
        loopback require none.
      headers:
        WWW-Authenticate: {$ref: '#/components/headers/WWWAuthenticate'}
      content: *problem
    Forbidden:
      description: >-
        The caller may not use this route, or a page of another origin sent the request. Code
        `forbidden`.
      content: *problem
    Limited:
      description: |
        The caller is over a limit: of requests or bytes per second, unknown tokens, or
        concurrent long polls, streams or batches, for one token or one address; or of open
        jobs, for one client at both nodes. `detail` names the limit and the caller. Nothing was
        done; retry after Retry-After. Code `limited`. Any route may return it.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
      content: *problem
    Internal:
      description: An error of the node; its log has the details, under the id of the request. Code `internal`.
      headers:
        Workmanager-Request-Id: {$ref: '#/components/headers/RequestID'}
      content: *problem
    Unavailable:
      description: >-
        Temporarily unavailable: too many open jobs (code `busy`), the node is stopping
        (`stopping`), the other node does not confirm a write with `ack=both`, or the job may
        exist at the other node, which does not answer (both `unavailable`). Retry at the other
        node, or here after Retry-After. With `Workmanager-Durability: local` the write IS
        committed here.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
        Workmanager-Durability: {$ref: '#/components/headers/DurabilityKept'}
        Workmanager-Durability-Reason: {$ref: '#/components/headers/DurabilityReason'}
      content: *problem
    DiskFull:
      description: The disk is full; reads still work. Code `disk_full`.
      headers:
        Retry-After: {$ref: '#/components/headers/RetryAfter'}
      content: *problem
  schemas:
    ID:
      type: string
      description: A job's id, a UUID.
      pattern: '^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$'
      example: 0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801
    Value:
      type: string
      description: 64 bytes in lower-case hexadecimal.
      pattern: '^[0-9a-f]{128}$'
      example: 5ab743e5b9704b2ae1584c7b768aba17d98388c1cb56b7c7240a0636157e21251ecb636baff93da58db7ea849c1f8717649a6963162ee8fe66fc9b391a2aa94c
    State:
      type: string
      description: >-
        `queued`, or `leased` while a worker computes it. `completed`, `failed` and `cancelled`
        are final, except that a failed job can be retried.
      enum: [queued, leased, completed, failed, cancelled]
    Durability:
      type: string
      enum: [both, local]
    Iterations:
      type: integer
      minimum: 1
      maximum: 9007199254740992
    JSONData:
      type: object
      required: [data]
      properties:
        data: {type: string, contentEncoding: base64, description: Padded standard base64; not empty unless there is a `kind`.}
    WorkID:
      type: object
      required: [Work ID]
      properties:
        Work ID: {$ref: '#/components/schemas/ID'}
    PulledResult:
      type: object
      required: [Work ID, Value]
      properties:
        Work ID: {$ref: '#/components/schemas/ID'}
        Value: {$ref: '#/components/schemas/Value'}
    Kind:
      type: string
      description: A kind of work, which its submitters and workers name alike.
      minLength: 1
      maxLength: 63
      pattern: '^[A-Za-z0-9._+@-]+$'
      example: mp3
    LeasedJob:
      type: object
      description: A leased job and what it is to do.
      required: [job, action, needs, lease_seconds]
      properties:
        job: {$ref: '#/components/schemas/Job'}
        action:
          type: object
          required: [kind]
          properties:
            kind: {$ref: '#/components/schemas/Kind'}
            program: {type: string, minLength: 1, description: 'The name of the program, or the path of the file that it is; absent if it is called as the kind.'}
            args: {type: array, items: {$ref: '#/components/schemas/Arg'}}
            env: {type: object, additionalProperties: {type: string}}
            libraries: {type: array, items: {type: string}, description: 'Paths of the shared libraries among the files of a registered program. Put these on the library path, and no others.'}
            steered: {type: boolean, description: 'It is a registered program, with arguments or files of its client.'}
            input: {type: string, pattern: '^[0-9a-f]{128}$', description: The SHA-512 of the input; absent if that is empty.}
            files:
              type: array
              description: 'What came along, by `path`. `GET /v1/leases/{lease}/files/{sha512}` has the bytes.'
              items:
                type: object
                required: [path, sha512, size]
                properties:
                  path: {type: string, minLength: 1, description: Below the folder in which the program is to start.}
                  sha512: {type: string, pattern: '^[0-9a-f]{128}$'}
                  size: {type: integer, minimum: 0, description: Bytes.}
                  executable: {type: boolean}
        needs:
          type: object
          description: What the job needs of a machine.
          required: [cores]
          properties:
            cores: {type: integer, minimum: 1}
            memory: {type: integer, minimum: 1, description: Bytes.}
            timeout: {type: number, exclusiveMinimum: 0, description: Seconds that this try may take.}
            arch: {$ref: '#/components/schemas/Arch'}
        lease_seconds: {type: number, minimum: 0, description: How long the lease still lasts.}
      example:
        job: *completedWork
        action: {kind: mp3, args: [-b, 128k]}
        needs: {cores: 1}
        lease_seconds: 598.2
    WorkReport:
      type: object
      description: How a leased job has ended. It has an `output`, an `error` or `back`.
      required: [lease]
      additionalProperties: false
      properties:
        lease: {type: string, minLength: 1, description: The lease.}
        output: {type: string, format: byte, description: The output in base64; it may be empty.}
        file: {type: string, description: 'For `workmanager run` at a node of its own: the name of a file with the output.'}
        delivered:
          type: object
          description: 'For `workmanager run`: an output that is already in its final place. The node keeps no copy. A shared node accepts this only above its limit on outputs.'
          required: [sha512, bytes]
          additionalProperties: false
          properties:
            sha512: {type: string, pattern: '^[0-9a-fA-F]{128}$', description: The SHA-512 of the output.}
            bytes: {type: integer, minimum: 0, description: The size of the output.}
        type: {type: string, description: Media type of the output.}
        error: {type: string, description: Why there is no output.}
        final: {type: boolean, description: 'No other try can help, so there is none.'}
        back: {type: boolean, description: 'The job has not failed; give it to another worker at once, and count nothing.'}
        stderr: {type: string, format: byte, description: 'The end of what the program said, in base64.'}
    Arch:
      type: string
      description: An architecture, as Go names it.
      enum: [amd64, arm64, '386', arm, riscv64, ppc64le, s390x, loong64, ppc64, mips64le, mips64, mipsle, mips, none]
      example: arm64
    Arg:
      description: 'An argument: a string, or an object with its base64 if it is not UTF-8.'
      oneOf:
        - {type: string}
        - type: object
          required: [base64]
          additionalProperties: false
          properties:
            base64: {type: string, contentEncoding: base64}
    SubmitJob:
      type: object
      description: >-
        One job. A chain requires `data` and `iterations`; `POST /v1/jobs` also accepts those in the
        query. A job with a `kind` has neither iterations nor checkpoints, and may have no data.
        Other fields are rejected.
      additionalProperties: false
      properties:
        data: {type: string, contentEncoding: base64, description: Padded standard base64.}
        iterations: {$ref: '#/components/schemas/Iterations'}
        key: {type: string, maxLength: 255, description: 'As the header Idempotency-Key, for this job.'}
        priority: {type: integer, minimum: 0, maximum: 9, default: 0, description: Higher goes first.}
        checkpoints: {type: integer, minimum: 0, maximum: 1000, default: 0, description: 'As the parameter `checkpoints`.'}
        kind: {$ref: '#/components/schemas/Kind'}
        name: {type: string, maxLength: 255, description: What a job of a kind is called.}
        args: {type: array, items: {$ref: '#/components/schemas/Arg'}, description: Arguments for its program.}
        env: {type: object, additionalProperties: {type: string}, description: Variables for its program.}
        run: {type: string, maxLength: 255, description: 'The same for jobs of a kind that belong together. Lists show it up to its last `~`.'}
        label: {type: string, maxLength: 255, description: 'A text to find a job of a kind by.'}
        output_name: {type: string, maxLength: 255, description: 'The name of the file that the output is for.'}
        retries: {type: integer, minimum: 0, maximum: 100, default: 2, description: How often a failure is tried again.}
        program: {type: string, description: 'Its program, by name or by the path of one of the `files`; by default it is called as the kind.'}
        files:
          type: array
          description: 'Files that come along. Upload each first, by `PUT /v1/contents/{sha512}`; else the answer is 422, code `not_uploaded`.'
          items:
            type: object
            required: [path, sha512]
            additionalProperties: false
            properties:
              path: {type: string, minLength: 1, description: 'Relative, below the folder in which the program starts.'}
              sha512: {type: string, pattern: '^[0-9a-fA-F]{128}$'}
              executable: {type: boolean, default: false}
        cores: {type: integer, minimum: 0, maximum: 4096, description: 'As the parameter `cores`.'}
        memory: {type: integer, minimum: 0, maximum: 1125899906842624, description: 'As the parameter `memory`.'}
        timeout: {type: number, minimum: 0, maximum: 2592000, description: 'Seconds that one try may take; 0 for ever.'}
        arch: {type: string, description: 'As the parameter `arch`; empty for any.'}
      example: {data: aGVsbG8=, iterations: 5}
    Job:
      type: object
      description: A job as its owner sees it, without its data.
      required: [id, state, iterations, done, priority, durability, replicated, attempts, node, created_at]
      properties:
        id: {$ref: '#/components/schemas/ID'}
        state: {$ref: '#/components/schemas/State'}
        iterations: {$ref: '#/components/schemas/Iterations'}
        done: {type: integer, minimum: 0, maximum: 9007199254740992, description: Iterations done; equal to iterations when completed.}
        priority: {type: integer, minimum: 0, maximum: 9}
        rate: {type: number, exclusiveMinimum: 0, description: Iterations a second; while leased and known.}
        eta: {type: number, exclusiveMinimum: 0, description: Seconds to go at that rate; while leased and known.}
        value: {$ref: '#/components/schemas/Value'}
        error: {type: string, minLength: 1, maxLength: 1024, description: Why; when failed.}
        durability: {$ref: '#/components/schemas/Durability'}
        durability_reason: {type: string, minLength: 1}
        replicated: {type: boolean, description: 'Whether the job as shown is on the disks of both nodes; the same as `durability: both`.'}
        owner: {type: string, minLength: 1, maxLength: 63, description: 'The client that submitted it, by the name of its token; absent for an operator''s job, and where no tokens are required.'}
        attempts: {type: integer, minimum: 0, description: Leases it has had.}
        worker: {type: string, minLength: 1, description: The worker that computes it; while leased.}
        checkpoints: {type: integer, minimum: 1, maximum: 1000, description: How many checkpoints it keeps; absent where it keeps none.}
        resumed_from: {type: integer, minimum: 1, description: 'The iterations taken from the result of another job with the same data; absent if it was computed from its data.'}
        node: {type: string, description: 'Its home, the node that may lease it; of a job of a kind, the node that accepted it.'}
        pulled: {type: boolean, description: Handed out by a consuming pull.}
        purged: {type: boolean, description: Erased by its owner.}
        created_at: {type: string, format: date-time}
        finished_at: {type: string, format: date-time}
        kind: {$ref: '#/components/schemas/Kind'}
        name: {type: string, maxLength: 1024, description: Of a job of a kind.}
        progress: {type: number, minimum: 0, maximum: 1, description: 'Of a job of a kind: how much of it is done, as its worker says. Its `iterations` are 1.'}
        input_bytes: {type: integer, minimum: 0, description: Of a job of a kind.}
        output_bytes: {type: integer, minimum: 0, description: 'Of a job of a kind, when completed. Its `value` is the SHA-512 of the output.'}
        output_type: {type: string, minLength: 1, description: 'The media type of the output, as its worker says.'}
        arriving: {type: boolean, description: 'Its input or output is still on its way to this node, which shows the job as it was before, or as queued.'}
        arriving_from: {type: string, description: The node that has it.}
        lost: {type: boolean, description: 'It has failed because no disk has its input or output any more: it was `local` and that disk is gone, or every copy is damaged. The same submit with the same Idempotency-Key opens it again.'}
        run: {type: string, description: The same for the jobs of one command.}
        labels: {type: array, items: {type: string}}
        retries: {type: integer, description: How often a failure is tried again.}
        run_seconds: {type: number, description: Of the present or the last run.}
        exit_code: {type: integer, description: Of the last run.}
        signal: {type: string, description: That has ended the last run.}
        command: {type: array, items: {type: string}, description: 'The program and its arguments.'}
        env: {type: array, items: {type: string}, description: 'Names only.'}
        files: {type: array, items: {type: string}, description: 'That came along.'}
        input: {$ref: '#/components/schemas/JobContent'}
        output: {$ref: '#/components/schemas/JobContent'}
        stderr_tail: {type: string, description: 'The last 4 KiB of stderr.'}
        stdin: {type: string, enum: [file, line, unknown], description: 'The source of stdin: the file `name`, or `name` as a line. Missing if there was none.'}
        dir: {type: string, description: 'The directory of its run.'}
        error_key: {type: string, description: 'The error without the name of the job and long numbers; failures are grouped by it.'}
        cost: {type: number, description: 'Dollars of its runs, where the fleet''s price is known.'}
        output_expired: {type: boolean, description: The output is not kept any more.}
        output_delivered: {type: boolean, description: 'The output went to its `--out` file, and the node kept no copy.'}
        local_only: {type: boolean, description: 'Only the `workmanager run` that submitted the job can execute it. To retry it, repeat that command.'}
        tries:
          type: array
          description: The latest runs of a job of a kind that have ended, the oldest first.
          maxItems: 20
          items:
            type: object
            required: [at, seconds]
            properties:
              at: {type: string, format: date-time}
              seconds: {type: number, minimum: 0}
              worker: {type: string, minLength: 1}
              exit_code: {type: integer}
              error: {type: string, minLength: 1, description: Why it gave no output.}
    Checkpoints:
      type: object
      required: [checkpoints]
      properties:
        checkpoints:
          type: array
          maxItems: 1002
          items:
            type: object
            required: [done, value]
            properties:
              done: {$ref: '#/components/schemas/Iterations'}
              value: {$ref: '#/components/schemas/Value'}
    Progress:
      type: object
      description: The event with the progress of the jobs that this node has leased.
      required: [jobs, more]
      properties:
        jobs:
          type: array
          maxItems: 64
          items:
            type: object
            required: [id, iterations, done, worker]
            properties:
              id: {$ref: '#/components/schemas/ID'}
              iterations: {$ref: '#/components/schemas/Iterations'}
              done: {type: integer, minimum: 0, maximum: 9007199254740992}
              rate: {type: number, exclusiveMinimum: 0, description: Iterations a second; once it is known.}
              eta: {type: number, exclusiveMinimum: 0, description: Seconds to go at that rate.}
              worker: {type: string, minLength: 1}
        more: {type: boolean, description: Whether there are others.}
    Receipt:
      type: object
      required: [version, job, v1, iterations, value, checkpoints, checkpoints_digest, created_at, finished_at, node, public_key, signature]
      properties:
        version: {type: integer, enum: [1]}
        job: {$ref: '#/components/schemas/ID'}
        v1: {$ref: '#/components/schemas/Value'}
        iterations: {$ref: '#/components/schemas/Iterations'}
        value: {$ref: '#/components/schemas/Value'}
        checkpoints: {type: integer, minimum: 0, maximum: 1000, description: 'How many are kept, without v1 and the value.'}
        checkpoints_digest:
          type: string
          pattern: '^[0-9a-f]{64}$'
          description: 'SHA-256 over the kept checkpoints in order, of each `done` as 8 bytes, big endian, and the 64 bytes of its value.'
        created_at: {type: string, format: date-time, description: 'UTC, with microseconds.'}
        finished_at: {type: string, format: date-time}
        node: {type: string, minLength: 1, maxLength: 255, description: The node that signed.}
        worker: {type: string, minLength: 1, maxLength: 255, description: 'Who reported the value, where that is known.'}
        public_key: {type: string, pattern: '^[0-9a-f]{64}$', description: The Ed25519 key that the signature belongs to.}
        signature: {type: string, pattern: '^[0-9a-f]{128}$'}
    Gone:
      type: object
      description: The event for a watched job that is not known.
      required: [id]
      properties:
        id: {$ref: '#/components/schemas/ID'}
    JobList:
      type: object
      required: [jobs, cursor, more]
      properties:
        totals: {$ref: '#/components/schemas/Totals'}
        jobs: {type: array, items: {$ref: '#/components/schemas/Job'}}
        cursor: {type: string, description: 'Send it as `after` for the next page, to either node. The node that began the list serves it.'}
        more: {type: boolean, description: Whether there was more when the page was made.}
        apart: {type: string, minLength: 1, description: 'Why jobs of the other node may be missing; absent if none are.'}
    BatchLine:
      type: object
      description: |
        The answer to one line of a batch, an id or an error. It has both if the other node did
        not confirm a job with `ack=both`: the job is on one disk.
      required: [line]
      properties:
        line: {type: integer, minimum: 1, description: The number of the line in the body.}
        id: {$ref: '#/components/schemas/ID'}
        state: {$ref: '#/components/schemas/State'}
        durability: {$ref: '#/components/schemas/Durability'}
        existed: {type: boolean, description: The key named this job before.}
        lease: {type: string, minLength: 1, description: The lease that was asked for.}
        error: {$ref: '#/components/schemas/Problem'}
    Result:
      type: object
      required: [id, value, iterations, completed_at]
      properties:
        id: {$ref: '#/components/schemas/ID'}
        value: {$ref: '#/components/schemas/Value'}
        iterations: {$ref: '#/components/schemas/Iterations'}
        completed_at: {type: string, format: date-time}
    ResultList:
      type: object
      required: [results, cursor, more]
      properties:
        results: {type: array, items: {$ref: '#/components/schemas/Result'}}
        cursor: {type: string, minLength: 1, description: Send it as `after`.}
        more: {type: boolean, description: Whether there was more when the page was made.}
        restarted: {type: boolean, description: The position of the cursor is unknown; some results may repeat or be gone.}
    Problem:
      type: object
      description: An error, RFC 9457.
      required: [title, status, detail, code]
      properties:
        type: {type: string, description: 'A URI that ends in the code.'}
        title: {type: string, minLength: 1}
        status: {type: integer, minimum: 400, maximum: 599}
        detail: {type: string, minLength: 1}
        code:
          type: string
          description: Stable; compare this.
          enum: [invalid, malformed, not_found, conflict, not_completed, not_failed, failed, not_yet, not_uploaded, lease_ended, too_large, unsupported, timeout, limited, busy, stopping, disk_full, unavailable, internal, no_route, method, forbidden, unauthorized, misdirected]
        errors:
          type: array
          description: Every wrong value of the request.
          items: {$ref: '#/components/schemas/FieldError'}
    FieldError:
      type: object
      required: [loc, msg, type]
      properties:
        loc: {type: array, items: {type: string}, minItems: 1, description: 'Where: query, path, header or body, then the parameter.'}
        msg: {type: string, minLength: 1}
        type: {type: string, minLength: 1, description: A stable name for programs.}
    Status:
      type: object
      description: A node's snapshot, the one that everything shows.
      required: [Jobs, Workers, node, version, boot, started_at, now, queued, leased, completed, failed, cancelled, pulled, remaining_iterations, rate_iterations, rate_completed, rate_enqueued, lane_rate, retention, retention_seconds, store_bytes, wal_bytes, disk_free_bytes, writable, alarms, cache, workers_list, audit, fleet, clients, forecast, failures, peer, since_start]
      properties:
        pauses: {type: array, items: {$ref: '#/components/schemas/Pause'}}
        Jobs: {type: integer, minimum: 0, description: 'Hash jobs waiting, at both nodes; the same as queued. Program jobs are in all_kinds.'}
        Workers: {type: integer, minimum: 0, description: 'Live workers for hash jobs at both nodes, one per core.'}
        node: {type: string, minLength: 1, description: This node's name.}
        version: {type: string, minLength: 1}
        boot: {type: string, minLength: 1, description: Names this start of the node.}
        receipt_key: {type: string, pattern: '^[0-9a-f]{64}$', description: The public half of the key that this node signs receipts with.}
        started_at: {type: string, format: date-time}
        now: {type: string, format: date-time, description: When the snapshot was taken.}
        queued: {type: integer, minimum: 0, description: 'Hash jobs of the whole pair, like the next four fields.'}
        leased: {type: integer, minimum: 0}
        completed: {type: integer, minimum: 0, description: 'Kept, so at most as old as the retention.'}
        failed: {type: integer, minimum: 0}
        cancelled: {type: integer, minimum: 0}
        pulled: {type: integer, minimum: 0, description: Of the completed.}
        remaining_iterations: {type: number, minimum: 0, description: 'Of all open jobs, from their checkpoints.'}
        oldest_queued_at: {type: string, format: date-time, description: "When the oldest job that waits for a worker was submitted; program jobs count unless their kind is paused."}
        rate_iterations: {type: number, minimum: 0, description: 'Iterations a second at this node, over the last 10 s; so are the other rates.'}
        rate_completed: {type: number, minimum: 0, description: 'Jobs a second, over the last 10 s.'}
        rate_enqueued: {type: number, minimum: 0, description: 'Jobs a second, over the last 10 s.'}
        lane_rate: {type: number, minimum: 0, description: 'Iterations a second of one job, as measured by workers of this node; 0 if unknown.'}
        retention: {type: string, minLength: 1, description: 'How long a job is kept after its end, such as 720h0m0s.'}
        retention_seconds: {type: number, minimum: 0}
        store_bytes: {type: integer, minimum: 0}
        wal_bytes: {type: integer, minimum: 0}
        disk_free_bytes: {type: integer, minimum: 0}
        max_input_bytes: {type: integer, minimum: 1, description: 'The limit on one input, file or output of a program job.'}
        writable: {type: boolean, description: 'False: the disk is full or nearly so; submits get 507.'}
        write_problem: {type: string, minLength: 1, description: Why not writable.}
        alarms: {type: integer, minimum: 0, description: "Pairs of different values for one job, and `program_conflicts`; should be 0."}
        cache: {$ref: '#/components/schemas/CacheStatus'}
        workers_list: {type: array, items: {$ref: '#/components/schemas/WorkerStatus'}, description: Of this node; empty for a client.}
        audit: {$ref: '#/components/schemas/AuditStatus'}
        fleet: {$ref: '#/components/schemas/FleetStatus'}
        clients: {$ref: '#/components/schemas/ClientsStatus'}
        forecast: {$ref: '#/components/schemas/Forecast'}
        failures: {$ref: '#/components/schemas/Failures'}
        kinds:
          type: array
          items: {$ref: '#/components/schemas/KindStatus'}
          description: 'Jobs of users'' own kinds, which the figures above do not count; absent if there are none, and for a client.'
        all_kinds: {$ref: '#/components/schemas/KindTotals'}
        program_conflicts: {type: array, items: {type: string}, description: "Each `NAME@VERSION` that the two nodes registered as different programs. The later one is in effect."}
        unconfined: {type: array, items: {$ref: '#/components/schemas/Unconfined'}, description: Absent if all registered programs run in a sandbox.}
        content: {$ref: '#/components/schemas/ContentStatus'}
        peer: {$ref: '#/components/schemas/PeerStatus'}
        certificate: {$ref: '#/components/schemas/CertificateStatus'}
        since_start: {$ref: '#/components/schemas/SinceStart'}
    Totals:
      type: object
      description: 'How many jobs there are in each state.'
      required: [queued, leased, completed, failed, cancelled]
      properties:
        queued: {type: integer}
        leased: {type: integer, description: 'Running at a worker.'}
        completed: {type: integer}
        failed: {type: integer}
        cancelled: {type: integer}
        at_least: {type: boolean, description: 'Counting has stopped.'}
        unsubmitted: {type: integer, description: 'The part of `queued` that active runs have yet to submit. Lists do not show these.'}
        growing: {type: boolean, description: 'An active run is still reading its inputs.'}
    JobContent:
      type: object
      description: 'The input or the output of a job.'
      required: [bytes]
      properties:
        name: {type: string}
        bytes: {type: integer}
        type: {type: string, description: 'As its first bytes look.'}
        kept_until: {type: string, format: date-time, description: 'When it is deleted.'}
    Run:
      type: object
      description: 'The jobs of one command.'
      required: [run, name, kinds, totals, output_bytes, started_at]
      properties:
        run: {type: string, description: 'As filters take it.'}
        name: {type: string, description: 'Without what follows its ''~''.'}
        owner: {type: string}
        kinds: {type: array, items: {type: string}}
        totals: {$ref: '#/components/schemas/Totals'}
        output_bytes: {type: integer}
        started_at: {type: string, format: date-time}
        finished_at: {type: string, format: date-time, description: 'Set when no job is open.'}
        left_seconds: {type: number, description: 'Estimated time until all are done.'}
        local_only: {type: boolean, description: 'No worker could take its latest failed jobs.'}
        active:
          type: object
          description: 'The progress of its processes, while they send heartbeats. Unlike `totals`, it excludes jobs that they have replaced.'
          required: [total, done, failed, slots]
          properties:
            total: {type: integer, description: 'The number of inputs.'}
            growing: {type: boolean, description: 'More inputs may follow.'}
            done: {type: integer, description: 'Inputs that have a result.'}
            failed: {type: integer, description: 'Inputs that failed or were cancelled.'}
            slots: {type: integer, description: 'How many programs run at once.'}
    RunList:
      type: object
      description: 'The answer of GET /v1/runs: those that go on, and then the latest.'
      required: [runs, more, owners]
      properties:
        runs: {type: array, items: {$ref: '#/components/schemas/Run'}}
        more: {type: boolean, description: 'There are more than `limit`.'}
        owners: {type: array, items: {$ref: '#/components/schemas/OwnerJobs'}, description: 'Of the jobs of kinds that match, with or without a run.'}
    OwnerJobs:
      type: object
      description: 'The jobs of one client.'
      required: [owner, totals]
      properties:
        owner: {type: string}
        totals: {$ref: '#/components/schemas/Totals'}
    Failure:
      type: object
      description: 'The jobs that have failed with one error.'
      required: [error_key, jobs, kinds, workers, first_at, last_at]
      properties:
        error_key: {type: string, description: 'The error, with {} for the job''s name and # for long numbers.'}
        jobs: {type: integer, description: 'How many have this error.'}
        kinds: {type: array, items: {type: string}}
        workers: {type: array, items: {type: string}, description: 'Of the latest.'}
        first_at: {type: string, format: date-time, description: 'When the first of them failed.'}
        last_at: {type: string, format: date-time, description: 'When the latest failed.'}
        verdict: {type: string, enum: [files, machine], description: 'files: most have failed alike at two workers. machine: all at one, while others succeed.'}
        local_only: {type: boolean, description: 'No worker could take the latest of these jobs.'}
    FailureList:
      type: object
      description: 'The answer of GET /v1/failures, the most frequent first.'
      required: [failures, more]
      properties:
        failures: {type: array, items: {$ref: '#/components/schemas/Failure'}}
        more: {type: boolean, description: 'There are more than `limit`.'}
    KindJobs:
      type: object
      description: 'The jobs of one kind that the caller sees.'
      required: [kind, totals, workers, run_seconds]
      properties:
        kind: {type: string}
        program: {type: string, description: 'NAME@VERSION that is registered for it.'}
        totals: {$ref: '#/components/schemas/Totals'}
        workers: {type: array, items: {type: string}, description: 'That offer it.'}
        run_seconds: {type: array, items: {type: number}, description: 'Of the latest that have completed, ascending.'}
        left_seconds: {type: number, description: 'Estimated time until all are done.'}
        cost: {type: number, description: 'Dollars of a run, where the fleet''s price is known.'}
        paused: {type: boolean}
    KindList:
      type: object
      description: 'The answer of GET /v1/kinds, the largest first and chains last.'
      required: [kinds, more]
      properties:
        kinds: {type: array, items: {$ref: '#/components/schemas/KindJobs'}}
        more: {type: boolean, description: 'There are more than `limit`.'}
    JobFilter:
      type: object
      description: 'The parameters of GET /v1/jobs that choose jobs.'
      properties:
        state: {type: string}
        kind: {type: string}
        run: {type: string}
        label: {type: string}
        owner: {type: string}
        name: {type: string}
        q: {type: string}
        error: {type: string}
        error_key: {type: array, items: {type: string}}
        since: {type: string, description: 'An instant of RFC 3339, or a duration before now.'}
    ActionRequest:
      type: object
      description: 'The body of POST /v1/jobs/actions. It has IDs or a filter.'
      required: [do]
      properties:
        do: {type: string, enum: [retry, cancel, purge]}
        ids: {type: array, items: {type: string}, description: 'The jobs, unless there is a `filter`.'}
        filter: {$ref: '#/components/schemas/JobFilter'}
        expect: {type: integer, description: 'It is refused if there are more jobs.'}
        dry_run: {type: boolean, description: 'Only count them.'}
    BulkAction:
      type: object
      description: 'How far a bulk action is.'
      required: [do, jobs, changed, skipped, ended]
      properties:
        id: {type: string, description: 'For `GET /v1/actions/{action}`.'}
        do: {type: string, enum: [retry, cancel, purge]}
        jobs: {type: integer, description: 'How many matched.'}
        changed: {type: integer, description: 'Of those, so far.'}
        skipped: {type: integer, description: 'Those whose state did not allow it.'}
        why: {type: string, description: 'Why the first skipped job was skipped.'}
        ended: {type: boolean, description: 'No more jobs will be changed.'}
        error: {type: string, description: 'The error that ended it early.'}
        runs: {type: integer, description: 'Active runs that it stops: a cancel or purge without a state stops those that its filter covers whole.'}
        unsubmitted: {type: integer, description: 'Their inputs that have no job.'}
    RunHeartbeat:
      type: object
      description: 'The progress of one process of a run.'
      required: [run, invocation, kind]
      additionalProperties: false
      properties:
        run: {type: string, minLength: 1, maxLength: 255, description: 'The `run` of its jobs.'}
        invocation: {type: string, minLength: 1, maxLength: 64, description: 'Identifies the process.'}
        kind: {type: string, description: 'The kind of its jobs.'}
        label: {type: string, maxLength: 255, description: 'The label of its jobs.'}
        worker: {type: string, maxLength: 100, description: 'The name in its leases.'}
        slots: {type: integer, minimum: 0, description: 'How many programs it runs at once.'}
        program: {type: string, maxLength: 4096, description: 'The program as the user typed it.'}
        stdin: {type: string, enum: [file, line], description: 'The source of stdin, as in `Job`.'}
        dir: {type: string, maxLength: 4096, description: 'The directory of the run.'}
        total: {type: integer, minimum: 0, description: 'The number of inputs.'}
        growing: {type: boolean, description: 'More inputs may follow.'}
        done: {type: integer, minimum: 0, description: 'Inputs that have a result.'}
        failed: {type: integer, minimum: 0, description: 'Inputs that failed or were cancelled.'}
        running:
          type: array
          maxItems: 16000
          description: The jobs whose programs are running.
          items:
            type: object
            required: [id, seconds]
            properties:
              id: {type: string, description: 'The job.'}
              seconds: {type: number, description: 'Since the program started.'}
        ended: {type: boolean, description: 'This is the last heartbeat.'}
    RunControl:
      type: object
      description: 'The response to a heartbeat.'
      required: [cancelled_jobs]
      properties:
        cancelled: {type: boolean, description: 'The run was cancelled while this process was active.'}
        paused: {type: boolean, description: 'The queue or the kind is paused.'}
        cancelled_jobs: {type: integer, description: 'The number of cancelled jobs in the run.'}
    QueueOrder:
      type: object
      description: 'The body of POST /v1/queue.'
      required: [pause]
      properties:
        pause: {type: boolean, description: 'False resumes.'}
        kind: {type: string, description: 'Only this kind.'}
        reason: {type: string, description: 'Shown to those who wait.'}
    Pause:
      type: object
      description: 'An operator''s order that no worker gets jobs.'
      required: [at]
      properties:
        kind: {type: string, description: 'All if there is none.'}
        by: {type: string, description: 'The name of the operator.'}
        reason: {type: string}
        at: {type: string, format: date-time}
    PauseList:
      type: object
      description: 'The answer of POST /v1/queue: the pauses in force.'
      required: [pauses]
      properties:
        pauses: {type: array, items: {$ref: '#/components/schemas/Pause'}}
    Registration:
      type: object
      required: [command]
      properties:
        command: {type: array, items: {type: string}, description: 'The first word is one of the files, or a program that workers have. The arguments of a job follow.'}
        files:
          type: array
          items:
            type: object
            required: [path, sha512]
            properties:
              path: {type: string}
              sha512: {type: string}
              executable: {type: boolean}
        cores: {type: integer, description: That a run needs at least.}
        memory: {type: integer, description: 'Bytes, likewise.'}
        timeout: {type: number, description: Seconds that a run may take at most.}
        arch: {type: string, description: 'Of the machines that can run it, such as amd64; any if left out.'}
        expect: {type: number, description: 'Seconds that a run counts for the fleet until one has ended; 10 if left out.'}
    Program:
      type: object
      description: One registered version. Clients do not see `command`, `files` and `added_by`.
      required: [kind, name, version, default, bytes, cores, added_at]
      properties:
        kind: {type: string, description: NAME@VERSION.}
        name: {type: string}
        version: {type: string}
        default: {type: boolean, description: Jobs get it that name no version.}
        bytes: {type: integer, description: Of all files.}
        command: {type: array, items: {type: string}, description: 'The first word is one of the files, or a program that workers have. The arguments of a job follow.'}
        files:
          type: array
          items:
            type: object
            required: [path, sha512]
            properties:
              path: {type: string}
              sha512: {type: string}
              executable: {type: boolean}
        cores: {type: integer, description: That a run needs at least.}
        memory: {type: integer, description: 'Bytes, likewise.'}
        timeout: {type: number, description: Seconds that a run may take at most.}
        arch: {type: string, description: 'Of the machines that can run it, such as amd64; any if left out.'}
        expect: {type: number, description: 'Seconds that a run counts for the fleet until one has ended; 10 if left out.'}
        added_at: {type: string, format: date-time}
        added_by: {type: string}
    ProgramList:
      type: object
      required: [programs]
      properties:
        programs: {type: array, items: {$ref: '#/components/schemas/Program'}}
    KindStatus:
      type: object
      description: How many jobs of one kind there are, and who works on them.
      required: [kind, queued, leased, completed, failed, cancelled, workers]
      properties:
        program: {type: string, description: NAME@VERSION that is registered for it.}
        kind: {$ref: '#/components/schemas/Kind'}
        queued: {type: integer, minimum: 0, description: Those that wait for their next try among them.}
        leased: {type: integer, minimum: 0}
        completed: {type: integer, minimum: 0}
        failed: {type: integer, minimum: 0}
        cancelled: {type: integer, minimum: 0}
        workers: {type: integer, minimum: 0, description: That have asked for the kind within the last minute.}
        run_seconds: {type: number, minimum: 0, description: 'Of a run, on average of the latest.'}
        left_seconds: {type: number, minimum: 0, description: 'Until all are done, where that is known.'}
        growing: {type: boolean, description: 'An active run is still reading its inputs.'}
    Unconfined:
      type: object
      description: The workers that run registered programs without a sandbox for one cause.
      required: [cause, workers]
      properties:
        cause: {type: string, description: 'The sysctl that forbids user namespaces, or `other`.'}
        workers: {type: integer, minimum: 0, description: Currently connected to either node.}
        fleet: {type: boolean, description: 'Applies to this node''s `--fleet process`, even while it has no workers.'}
    KindTotals:
      type: object
      description: The jobs of all kinds but hash chains, of all clients; absent if there are none.
      required: [jobs, unserved]
      properties:
        jobs: {$ref: '#/components/schemas/Totals'}
        workers: {type: integer, minimum: 0, description: 'Workers of programs that `Workers` does not include.'}
        rate_completed: {type: number, minimum: 0, description: 'Jobs per second, over about 5 s.'}
        unserved: {type: integer, minimum: 0, description: Queued jobs of kinds that have no worker and are not paused.}
        unserved_since: {type: string, format: date-time, description: 'Since when this node has seen any, without a break.'}
        refused_outputs: {type: integer, minimum: 0, description: Open jobs whose output this node has refused for lack of room.}
        set_aside: {type: integer, minimum: 0, description: Workers that this node avoids because their failed jobs pass elsewhere.}
    ContentStatus:
      type: object
      description: The room that inputs and outputs of jobs of kinds take as files.
      required: [bytes, max_bytes]
      properties:
        bytes: {type: integer, minimum: 0}
        max_bytes: {type: integer, minimum: 0, description: 'The most that they may take, see --max-content-bytes.'}
        damaged: {type: integer, minimum: 0, description: Inputs and outputs found damaged or missing on this disk since the node started.}
        lost_jobs: {type: integer, minimum: 0, description: Jobs that lost one because no intact copy was left; should be 0.}
        last_loss: {type: string, description: 'The latest of these jobs, and the reason.'}
    ClientsStatus:
      type: object
      description: 'Open jobs of clients at both nodes, and their limit. It names no client.'
      required: [max_open_jobs, most_open_jobs, with_open_jobs, refused_jobs]
      properties:
        max_open_jobs: {type: integer, minimum: 0, description: 'Open jobs that one client may have, 0 for any number; above it submits get 429.'}
        own_open_jobs: {type: integer, minimum: 0, description: Of the calling client; absent for an operator.}
        most_open_jobs: {type: integer, minimum: 0, description: Of the client that has most of them.}
        with_open_jobs: {type: integer, minimum: 0, description: How many clients have any.}
        refused_jobs: {type: integer, minimum: 0, description: 'Over the limit, at this node since its start.'}
    SinceStart:
      type: object
      description: Counted by this node since its start.
      required: [enqueued, completed, iterations, leases_lost, leases_stalled, refused, commits]
      properties:
        enqueued: {type: integer, minimum: 0, description: Jobs submitted here.}
        completed: {type: integer, minimum: 0, description: Jobs that completed here.}
        iterations: {type: number, minimum: 0, description: Computed by workers of this node.}
        leases_lost: {type: integer, minimum: 0, description: Leases that expired because their worker stopped reporting.}
        leases_stalled: {type: integer, minimum: 0, description: Leases that ended because their worker renewed them without progress.}
        refused:
          type: object
          description: 'Requests answered with an error, by its code.'
          additionalProperties: {type: integer, minimum: 1}
        commits: {$ref: '#/components/schemas/CommitStatus'}
    CommitStatus:
      type: object
      description: 'How long the transactions of the store took, the wait for the disk among it.'
      required: [count, rows, seconds, buckets]
      properties:
        count: {type: integer, minimum: 0}
        rows: {type: integer, minimum: 0, description: That they changed.}
        seconds: {type: number, minimum: 0, description: Of all of them.}
        buckets:
          type: array
          maxItems: 32
          items:
            type: object
            description: How many took no longer than so many seconds.
            required: [seconds, count]
            properties:
              seconds: {type: number, exclusiveMinimum: 0}
              count: {type: integer, minimum: 0}
    EnrolReply:
      type: object
      required: [name, credential, expires_at, ttl_seconds]
      properties:
        name: {type: string, minLength: 1}
        credential: {type: string, minLength: 1}
        expires_at: {type: string, format: date-time}
        ttl_seconds: {type: number}
    CertificateStatus:
      type: object
      description: When the certificates expire; where there is TLS.
      required: [expires_at, days_left, ca_expires_at, ca_days_left]
      properties:
        expires_at: {type: string, format: date-time, description: The node's certificate.}
        days_left: {type: integer, description: 'Whole days, negative after the expiry.'}
        ca_expires_at: {type: string, format: date-time, description: The pair's own authority.}
        ca_days_left: {type: integer}
    AuditStatus:
      type: object
      description: How this node verifies the reports of workers, counted since its start.
      required: [rate, checked, wrong, settled, skipped, disputed, doubted, samples, running, quarantined, alarms]
      properties:
        rate: {type: number, minimum: 0, maximum: 1, description: 'The share of the iterations that is recomputed; 0 is off.'}
        checked: {type: integer, minimum: 0, description: Reports and jobs.}
        wrong: {type: integer, minimum: 0, description: Of these; should be 0.}
        settled: {type: integer, minimum: 0, description: 'Jobs with two values, decided by recomputing.'}
        skipped: {type: integer, minimum: 0, description: 'Selected but not checked, because too many were waiting.'}
        disputed: {type: integer, minimum: 0, description: Jobs with two values that wait to be recomputed.}
        doubted: {type: integer, minimum: 0, description: 'Results of workers that were wrong elsewhere, waiting to be recomputed.'}
        samples: {type: integer, minimum: 0, description: Reports that wait to be checked.}
        running: {type: integer, minimum: 0}
        quarantined:
          type: array
          maxItems: 100
          description: 'Workers that get no leases from either node until an operator lifts the quarantine, the last one first.'
          items: {$ref: '#/components/schemas/Quarantine'}
        alarms:
          type: array
          maxItems: 16
          description: Wrong values found, the last one first.
          items: {$ref: '#/components/schemas/Alarm'}
    Quarantine:
      type: object
      required: [worker, state, reason, at, node]
      properties:
        worker: {type: string, minLength: 1}
        inside: {type: boolean, description: 'It is the worker inside the node of that name.'}
        state: {type: string, enum: [quarantined, lifted]}
        reason: {type: string, minLength: 1}
        at: {type: string, format: date-time, description: Since when.}
        node: {type: string, minLength: 1, description: 'The node that found it, or got the order.'}
        by: {type: string, minLength: 1, description: The operator who ordered it; absent if the node found it.}
        id: {type: string, minLength: 1, description: Of the job whose value was wrong.}
        done: {type: integer, minimum: 1, description: At which of its iterations.}
        said: {type: string, minLength: 16, maxLength: 16, description: 'Fingerprint of the reported value: the first 8 bytes of its SHA-256.'}
        right: {type: string, minLength: 16, maxLength: 16, description: Fingerprint of the recomputed value.}
    QuarantineList:
      type: object
      required: [quarantines, replicated]
      properties:
        quarantines: {type: array, maxItems: 1024, items: {$ref: '#/components/schemas/Quarantine'}}
        replicated: {type: boolean, description: 'The peer holds the same, or there is none.'}
    Alarm:
      type: object
      required: [id, what, at]
      properties:
        id: {type: string, minLength: 1, description: Of the job.}
        what: {type: string, minLength: 1}
        at: {type: string, format: date-time}
    PeerStatus:
      type: object
      description: >-
        The other node as this one sees it. For a node without a peer `session` is `none` and
        the rest has no meaning.
      required: [session, alive, gone, heard, waiting, leased, workers, under_replicated, lag_seconds, behind, behind_seconds, refilling, complete, peer_complete, clock_skew_seconds, in_step, compare, counters]
      properties:
        node: {type: string, minLength: 1, description: 'Its name, while known.'}
        session:
          type: string
          enum: [none, down, connected, catchup, sync]
          description: >-
            `down`, not connected; `connected`, in one direction only; `catchup`, connected, and
            the peer is still reading our rows; `sync`, writes wait for the peer.
        since: {type: string, format: date-time, description: Of the session.}
        reason: {type: string, minLength: 1, description: 'Why writes are `local`, as in Workmanager-Durability-Reason; absent if they are not.'}
        refused: {type: string, minLength: 1, description: 'Why the nodes reject each other, such as another cluster.'}
        api: {type: string, minLength: 1, description: Where its API is.}
        gossip: {type: string, minLength: 1}
        alive: {type: boolean, description: Whether gossip reaches it.}
        gone: {type: boolean, description: 'It is considered dead, and this node takes over its jobs.'}
        heard_at: {type: string, format: date-time, description: When its last message came.}
        heard: {type: boolean, description: 'Whether `waiting`, `leased` and `workers` are its own current numbers. If not, they are counted in our copy, with all of its jobs as waiting.'}
        waiting: {type: integer, minimum: 0, description: 'Jobs of its home that wait; part of `Jobs`.'}
        leased: {type: integer, minimum: 0}
        workers: {type: integer, minimum: 0, description: 'Part of `Workers`.'}
        under_replicated: {type: integer, minimum: 0, description: 'The most rows that this node has and the peer lacks.'}
        lag_seconds: {type: number, minimum: 0, description: 'Age of the oldest of them; not counted beyond 20 s.'}
        behind: {type: integer, minimum: 0, description: 'The most rows that the peer has and this node lacks.'}
        behind_seconds: {type: number, minimum: 0, description: 'Age of the oldest of them; not counted beyond 20 s.'}
        refilling: {type: boolean, description: 'This node is reading all rows again, after the loss of its disk.'}
        complete: {type: boolean, description: This node has read all rows of the peer since its start.}
        peer_complete: {type: boolean, description: The peer has read all rows of this node since its start.}
        arriving: {type: integer, description: Jobs whose input or output is at the peer and not here yet.}
        arriving_seconds: {type: number, description: For how long the oldest of them has waited.}
        arriving_error: {type: string, description: Why the last transfer has failed.}
        peer_arriving: {type: integer, description: Jobs whose input or output is here and not at the peer yet.}
        peer_arriving_seconds: {type: number, description: For how long the oldest of them has waited.}
        clock_skew_seconds: {type: number, description: Its clock less ours. Nothing but display and retention depends on it.}
        in_step:
          type: boolean
          description: >-
            All rows but those of the last second are on both disks, so either node can be
            stopped or replaced by an empty one.
        not_in_step: {type: string, minLength: 1, description: Why not.}
        floor: {type: string, format: date-time, description: 'Jobs that ended before this time are deleted on both nodes.'}
        compare: {$ref: '#/components/schemas/CompareStatus'}
        counters: {$ref: '#/components/schemas/PeerCounters'}
    CompareStatus:
      type: object
      description: >-
        The comparison of both databases: its last round, and the counts since the start.
      required: [took_seconds, rows, running, ranges, differed, repaired, alarms]
      properties:
        at: {type: string, format: date-time, description: When the last round ended; not there before the first.}
        took_seconds: {type: number, minimum: 0, description: The last round.}
        rows: {type: integer, minimum: 0, description: Compared by the last round.}
        running: {type: boolean}
        error: {type: string, minLength: 1, description: Why the last round did not end well.}
        ranges: {type: integer, minimum: 0, description: Compared since the start.}
        differed: {type: integer, minimum: 0, description: Of these.}
        repaired: {type: integer, minimum: 0, description: Rows.}
        alarms: {type: integer, minimum: 0, description: "Rows that were damaged, or differ again after their repair; should be 0."}
    PeerCounters:
      type: object
      description: Counted since the start.
      required: [rows_in, rows_out, copies_in, copies_out, copies_dropped, ack_timeouts, refusals, bad_frames, strangers, resets, floor_rounds, stolen, taken_over, conflicts]
      properties:
        rows_in: {type: integer, minimum: 0, description: Rows by the feed.}
        rows_out: {type: integer, minimum: 0}
        copies_in: {type: integer, minimum: 0, description: 'Rows by gossip, best effort.'}
        copies_out: {type: integer, minimum: 0}
        copies_dropped: {type: integer, minimum: 0}
        ack_timeouts: {type: integer, minimum: 0, description: Writes that were `local` because the peer did not confirm in time.}
        refusals: {type: integer, minimum: 0, description: Times that one node rejected the other as its peer.}
        bad_frames: {type: integer, minimum: 0}
        strangers: {type: integer, minimum: 0, description: Nodes rejected by gossip.}
        resets: {type: integer, minimum: 0, description: Times that its feed had to be read again.}
        floor_rounds: {type: integer, minimum: 0}
        stolen: {type: integer, minimum: 0, description: Jobs that the living peer gave to this node.}
        taken_over: {type: integer, minimum: 0, description: Jobs of a dead peer that this node took over.}
        conflicts: {type: integer, minimum: 0, description: Idempotency keys used for different work at the two nodes while they were disconnected.}
    CacheStatus:
      type: object
      description: The result cache, which completes a job at once that was computed before.
      required: [enabled, entries, max, hits, misses]
      properties:
        enabled: {type: boolean}
        entries: {type: integer, minimum: 0}
        max: {type: integer, minimum: 0}
        hits: {type: integer, minimum: 0}
        misses: {type: integer, minimum: 0}
        resumed: {type: integer, minimum: 0, description: Longer jobs with the same data that continued from a cached result.}
    WorkerStatus:
      type: object
      required: [name, cores, leases, rate, seen_at]
      properties:
        name: {type: string, minLength: 1}
        instance: {type: string, minLength: 1, description: 'Distinguishes processes of one name; absent for the worker inside the node.'}
        cores: {type: integer, minimum: 1, description: How many of its cores compute.}
        lanes: {type: integer, minimum: 1, description: Chains that each core advances together.}
        leases: {type: integer, minimum: 0, description: Jobs it has.}
        rate: {type: number, minimum: 0, description: 'Iterations a second, as measured; 0 is not known.'}
        kernel: {type: string, minLength: 1, description: What computes when all lanes are full.}
        version: {type: string, minLength: 1, description: Of its program.}
        seen_at: {type: string, format: date-time}
    Worker:
      type: object
      description: A worker describes itself. Name and instance have letters, digits and hyphens, a name also dots.
      required: [name, instance, cores]
      additionalProperties: false
      properties:
        name: {type: string, minLength: 1, maxLength: 63}
        instance: {type: string, minLength: 1, maxLength: 64, description: 'A random ID of this process.'}
        cores: {type: integer, minimum: 1, maximum: 4096}
        lanes: {type: integer, minimum: 0, maximum: 1024}
        rate: {type: number, minimum: 0, maximum: 1.0e+15, description: Iterations a second over all cores.}
        kernel: {type: string, maxLength: 64}
        version: {type: string, maxLength: 64}
    LeaseRequest:
      type: object
      required: [worker, jobs, iterations]
      additionalProperties: false
      properties:
        worker: {$ref: '#/components/schemas/Worker'}
        jobs: {type: integer, minimum: 1, maximum: 16384, description: 'Leases, at most.'}
        iterations: {type: integer, minimum: 1, description: 'The most iterations in total; one job may have more.'}
        wait: {type: number, minimum: 0, maximum: 60, default: 0, description: 'Seconds to wait for the first.'}
    LeaseReply:
      type: object
      required: [leases, ttl, nodes]
      properties:
        leases: {type: array, items: {$ref: '#/components/schemas/Lease'}}
        ttl: {type: number, minimum: 0, description: Seconds; 0 if there are no leases.}
        nodes: {$ref: '#/components/schemas/Nodes'}
        apart: {type: boolean, description: 'The nodes are disconnected, so the other one may have jobs that this one does not know.'}
        drain: {type: boolean, description: The worker must return its jobs and end.}
        idle: {type: number, description: 'Seconds that it may be idle; 0: as configured, negative: without limit.'}
        quarantined: {type: string, description: Why it is quarantined.}
    Nodes:
      type: array
      description: The known URLs of both nodes.
      items: {type: string, minLength: 1}
    Lease:
      type: object
      required: [id, boot, fence, v1, iterations, done]
      properties:
        id: {$ref: '#/components/schemas/ID'}
        boot: {$ref: '#/components/schemas/ID'}
        fence: {type: integer, minimum: 0, description: 'With `boot`, the number of the lease.'}
        v1: {$ref: '#/components/schemas/Value'}
        iterations: {$ref: '#/components/schemas/Iterations'}
        done: {type: integer, minimum: 1, description: Where it starts.}
        value: {$ref: '#/components/schemas/Value'}
        keep: {type: integer, minimum: 0, maximum: 1000, description: Checkpoints that the job keeps.}
        ticket: {type: string, description: 'Every report on the job must return it, where credentials are required.'}
    ReportRequest:
      type: object
      required: [worker, reports]
      additionalProperties: false
      properties:
        worker: {$ref: '#/components/schemas/Worker'}
        reports: {type: array, maxItems: 4096, items: {$ref: '#/components/schemas/Report'}}
    Report:
      type: object
      required: [id, boot, fence, v1, iterations, kind, done]
      additionalProperties: false
      properties:
        id: {$ref: '#/components/schemas/ID'}
        boot: {$ref: '#/components/schemas/ID'}
        fence: {type: integer, minimum: 0, description: 'As the lease gave it.'}
        v1: {$ref: '#/components/schemas/Value'}
        iterations: {$ref: '#/components/schemas/Iterations'}
        kind: {type: string, enum: [progress, value, failure, hand_back]}
        done: {type: integer, minimum: 0, maximum: 9007199254740992, description: 'Iterations done, up to `iterations`.'}
        value: {$ref: '#/components/schemas/Value'}
        rate: {type: number, minimum: 0, maximum: 1.0e+15, description: Iterations a second of this job.}
        error: {type: string, minLength: 1, maxLength: 1024, description: Why it failed.}
        rungs_from: {type: integer, minimum: 0, maximum: 1000, description: 'Which of the kept checkpoints `rungs` begins with, from 0.'}
        rungs: {type: string, contentEncoding: base64, description: 'Kept checkpoints, 64 bytes each.'}
        ticket: {type: string, maxLength: 64, description: Of the lease.}
    ReportReply:
      type: object
      required: [verdicts, nodes]
      properties:
        verdicts:
          type: array
          description: >-
            `kept`: the lease is renewed, or the result is durable. `lost`: the lease is no
            longer this worker's. `withdrawn`: the owner has cancelled the job.
          items: {type: string, enum: [kept, lost, withdrawn]}
        nodes: {$ref: '#/components/schemas/Nodes'}
        drain: {type: boolean, description: The worker must return its jobs and end.}
        idle: {type: number, description: 'Seconds that it may be idle; 0: as configured, negative: without limit.'}
        quarantined: {type: string, description: Why it is quarantined.}
    Forecast:
      type: object
      description: When the queue will be empty, and why then, as text.
      required: [state, text, reason, rate_completed, rate_arriving, rate_iterations]
      properties:
        state: {type: string, enum: [split, idle, starting, stalled, measuring, growing, holding, draining]}
        text: {type: string, minLength: 1, description: 'Without a full stop; append the time of `done_at`.'}
        reason: {type: string, description: Sentences.}
        left_seconds: {type: number, minimum: 0, description: 'Until the queue is empty; absent if unknown.'}
        done_at: {type: string, format: date-time}
        rate_completed: {type: number, minimum: 0, description: 'Jobs a second, of the pair, over the last minute.'}
        rate_arriving: {type: number, minimum: 0, description: 'Jobs a second, of the pair, over the last five minutes; one batch is no rate.'}
        rate_iterations: {type: number, minimum: 0, description: 'Iterations a second, of the pair, over the last minute.'}
    Failures:
      type: object
      description: The newest failed jobs by their errors, the most frequent first.
      required: [groups, looked]
      properties:
        groups: {type: array, maxItems: 20, items: {$ref: '#/components/schemas/FailureGroup'}}
        looked: {type: integer, minimum: 0, maximum: 1000, description: How many failed jobs were read.}
    FailureGroup:
      type: object
      required: [error, jobs, last_at, example]
      properties:
        error: {type: string}
        jobs: {type: integer, minimum: 1}
        last_at: {type: string, format: date-time}
        example: {$ref: '#/components/schemas/ID'}
    History:
      type: object
      required: [step_seconds, at, queued, leased, workers, rate_completed, rate_iterations]
      properties:
        step_seconds: {type: integer, enum: [5, 60]}
        at: {type: array, items: {type: integer}, description: Seconds since 1970.}
        queued: {type: array, items: {type: integer, minimum: 0}}
        leased: {type: array, items: {type: integer, minimum: 0}}
        workers: {type: array, items: {type: integer, minimum: 0}}
        rate_completed: {type: array, items: {type: number, minimum: 0}, description: Jobs a second.}
        rate_iterations: {type: array, items: {type: number, minimum: 0}, description: Iterations a second.}
    Explanation:
      type: object
      required: [id, state, text, reasons]
      properties:
        id: {$ref: '#/components/schemas/ID'}
        state: {type: string, enum: [queued, leased, completed, failed, cancelled]}
        text: {type: string, minLength: 1, description: One sentence.}
        reasons: {type: array, items: {type: string}, description: One sentence each.}
        position: {type: integer, minimum: 0, description: 'How many jobs are ahead of it, while it is queued.'}
        at_least: {type: boolean, description: There may be more ahead.}
        wait_seconds: {type: number, minimum: 0, description: 'Estimated time until a worker starts it; absent if unknown.'}
    You:
      type: object
      description: The caller of the event stream; an operator where no token is required.
      required: [role, tokens]
      properties:
        role: {type: string, enum: [client, operator]}
        name: {type: string}
        tokens: {type: boolean, description: This node requires tokens.}
    AuditLog:
      type: object
      required: [entries, left_out]
      properties:
        entries: {type: array, items: {$ref: '#/components/schemas/AuditEntry'}}
        left_out: {type: integer, minimum: 0, description: Rejected requests that are missing because they came too fast.}
    AuditEntry:
      type: object
      required: [at, who, role, address, action, target, outcome]
      properties:
        at: {type: string, format: date-time}
        who: {type: string, description: 'The name of the token or the worker; empty if unknown.'}
        role: {type: string, description: 'client, operator, worker, worker''s token, or nobody.'}
        address: {type: string, description: 'The address of the caller, for IPv6 its /64 network; empty on loopback without tokens.'}
        action: {type: string, enum: [cancel, purge, retry, drain, terminate, pause, resume, quarantine, lift, register, unregister, login, enrol, call]}
        target: {type: string, description: 'The job, instance, worker or route.'}
        kind: {type: string, minLength: 1, description: 'Of the job, if it is no chain of hashes.'}
        outcome: {type: string, minLength: 1, description: '`done`, or the code of the error.'}
        reason: {type: string, minLength: 1, description: Why it was refused.}
    FleetStatus:
      type: object
      required: [kind, instances, leader, min, max, want, have, running, booting, drain_seconds, boot_seconds, price_per_hour, spent_today, launched, refused]
      properties:
        kind: {type: string, enum: [none, process, ec2]}
        instances: {type: array, items: {$ref: '#/components/schemas/Instance'}, description: Empty in the status of a client.}
        leader: {type: boolean, description: Whether this node makes the decisions.}
        min: {type: integer, minimum: 0, description: Workers at least.}
        max: {type: integer, minimum: 0, description: Workers at most.}
        want: {type: integer, minimum: 0, description: 'Workers that the queue needs, before any limit.'}
        have: {type: integer, minimum: 0, description: 'Workers that are not draining, including those that boot.'}
        running: {type: integer, minimum: 0, description: 'Instances with a worker, including those that drain.'}
        booting: {type: integer, minimum: 0, description: Instances whose worker has not called yet.}
        held: {type: string, minLength: 1, description: 'The limit that prevents further launches, as text; absent if there is none.'}
        paused: {type: string, minLength: 1, description: Why nothing is launched.}
        pause_asked: {type: boolean, description: An operator has paused launches; absent otherwise.}
        drain_seconds: {type: number, minimum: 0, description: The target time for the backlog.}
        boot_seconds: {type: number, minimum: 0, description: 'From launch to the first job, as measured.'}
        price_per_hour: {type: [number, 'null'], description: 'Dollars for all instances, list price without volumes; null if one is unknown.'}
        price_per_iteration: {type: number, minimum: 0, description: 'Dollars, of the instances whose price and rate are known; absent if there are none.'}
        spent_today: {type: number, minimum: 0, description: 'Dollars of this UTC day, as far as prices are known.'}
        spent_unknown: {type: boolean, description: 'The price of an instance of today is unknown, so more was spent; absent otherwise.'}
        launched: {type: integer, minimum: 0, description: 'Instances that this node has launched since its start.'}
        refused: {type: integer, minimum: 0, description: 'Launches that the cloud rejected, since the start of this node.'}
        seen_at: {type: string, format: date-time, description: When the instances were last listed.}
        decisions: {type: array, items: {$ref: '#/components/schemas/FleetDecision'}, description: 'The newest first, at most 50; in a status at most five, and none in that of a client.'}
        programs: {$ref: '#/components/schemas/FleetPrograms'}
    FleetPrograms:
      type: object
      description: 'The open jobs of registered programs at the last decision; absent if there are none, and for a client.'
      required: [kinds, machine_seconds, dollars]
      properties:
        kinds: {type: array, items: {$ref: '#/components/schemas/FleetKind'}}
        machine_seconds: {type: number, minimum: 0, description: 'Still to be paid for them, with boots and idle time.'}
        dollars: {type: [number, 'null'], description: The list price of that; null if it is unknown.}
    FleetKind:
      type: object
      required: [kind, queued, running, run_seconds, measured]
      properties:
        kind: {type: string, minLength: 1}
        queued: {type: integer, minimum: 0}
        running: {type: integer, minimum: 0}
        run_seconds: {type: number, minimum: 0, description: How long a queued job is expected to run.}
        measured: {type: boolean, description: Whether a run of the kind has ended.}
        unfit: {type: integer, minimum: 1, description: Queued jobs for which nothing is launched.}
        why: {type: string, minLength: 1, description: Why not.}
    Instance:
      type: object
      required: [id, state, slot, generation, lanes, leases, rate, price_per_hour]
      properties:
        id: {type: string, minLength: 1}
        state: {type: string, enum: [pending, booting, working, idle, silent, draining, ending, stopped]}
        type: {type: string, minLength: 1}
        zone: {type: string, minLength: 1}
        spot: {type: boolean}
        slot: {type: integer, minimum: -1, description: 'Its slot among the workers; -1 if its tags have none.'}
        generation: {type: integer, minimum: -1, description: How many had the slot before it.}
        address: {type: string, minLength: 1}
        launched_at: {type: string, format: date-time}
        seen_at: {type: string, format: date-time, description: When its worker last called a node.}
        lanes: {type: integer, minimum: 0}
        leases: {type: integer, minimum: 0}
        rate: {type: number, minimum: 0, description: 'Iterations a second; 0 unknown.'}
        price_per_hour: {type: [number, 'null'], description: 'Dollars, list price without volumes; null unknown.'}
    FleetDecision:
      type: object
      description: A decision of the scheduler, and why. Consecutive decisions to do nothing are merged.
      required: [at, last_at, times, leader, want, have, why, actions, outcome]
      properties:
        at: {type: string, format: date-time}
        last_at: {type: string, format: date-time}
        times: {type: integer, minimum: 1}
        leader: {type: boolean, description: 'False: this node did not act on it.'}
        want: {type: integer, minimum: 0, description: 'Workers needed, before any limit.'}
        have: {type: integer, minimum: 0, description: 'Workers that are not draining, booting ones included.'}
        why: {type: string, minLength: 1}
        actions: {type: array, items: {$ref: '#/components/schemas/FleetAction'}}
        outcome: {type: array, items: {type: string}, description: The results of the actions.}
        held: {type: string, enum: [max_workers, quota, launches_hour, budget, price, paused, refused, lost, quarantined, slots], description: 'What prevented further launches: a configured limit, the quota of the account, an operator, or launches that were rejected, never registered or had their workers quarantined; absent if nothing did.'}
    FleetAction:
      type: object
      required: [do, slot, why]
      properties:
        do: {type: string, enum: [launch, drain, terminate]}
        instance: {type: string, minLength: 1}
        slot: {type: integer, minimum: -1}
        why: {type: string, minLength: 1}
    Health:
      type: object
      required: [status]
      properties:
        status: {type: string, const: ok}
        reasons:
          type: array
          description: >-
            Of /readyz, for a node that serves with a problem. `read_only`: new jobs are
            rejected because the disk is full; `peer_down`: new jobs are on this node's disk
            only; `catching_up`: the nodes are not in sync yet; `refused`: the other node
            rejects this one.
          items: {type: string, enum: [read_only, peer_down, catching_up, refused]}
