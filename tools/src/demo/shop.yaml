# The rule, the flow and the catalogue of the demo shop. The demo applies this file each time it starts.
buses:
  - name: orders
    description: The orders of the shop.
rules:
  - bus: orders
    name: large-orders
    expr: "$.data.total > 150"
    targets:
      - name: crm
        type: http
        config:
          url: http://CRM_ADDRESS/orders
          body: {order: $.data.orderId, customer: $.data.customer, total: $.data.total}
flows:
  - name: sales-by-country
    source: {type: rocketmq, config: {topic: orders, start: earliest}}
    steps:
      - map: {country: $.data.address.country, total: $.data.total}
      - window:
          key: $.data.country
          size: 10s
          fields: {orders: count, revenue: {sum: $.data.total}}
    targets:
      - {name: report, type: rocketmq, config: {topic: sales-by-country}}
teams:
  - {name: sales, contact: sales@example.com}
  - {name: finance, contact: finance@example.com}
  - {name: logistics, contact: logistics@example.com}
  - {name: marketing, contact: marketing@example.com}
services:
  - name: storefront
    owner: sales
    description: Shows the products and takes orders.
    addresses: [127.0.0.1]
    sends:
      - {channel: "bus:orders"}
      - {channel: "topic:payments"}
      - {channel: "topic:notifications"}
      - {channel: "topic:reminders"}
      - {channel: "topic:page-views"}
      - {channel: "topic:catalog-changes"}
  - name: accounting
    owner: finance
    description: Writes invoices and checks payments.
    groups: [billing, fraud-check]
    receives: [{channel: "bus:orders"}, {channel: "topic:payments"}]
  - name: warehouse
    owner: logistics
    description: Packs and ships orders.
    groups: [shipping]
    receives: [{channel: "bus:orders"}]
  - name: mail
    owner: marketing
    description: Sends confirmations and reminders.
    groups: [mailer, reminder-sender]
    receives: [{channel: "topic:notifications"}, {channel: "topic:reminders"}]
  - name: reports
    owner: marketing
    description: Reports visits.
    groups: [analytics]
    receives: [{channel: "topic:page-views"}]
  - name: search
    owner: sales
    description: Indexes the products.
    groups: [search-index]
    receives: [{channel: "topic:catalog-changes"}]
  - {name: crm, owner: sales, description: Follows up on large orders., addresses: ["http://CRM_ADDRESS/orders"]}
channels:
  - {channel: "bus:orders", owner: sales, description: The orders of each customer in sequence.}
  - {channel: "topic:payments", owner: finance, description: Payments that the bank has confirmed.}
  - {channel: "topic:notifications", owner: marketing, description: Mail that waits to be sent.}
  - {channel: "topic:reminders", owner: marketing, description: Mail that is due some time after an order.}
  - {channel: "topic:page-views", owner: marketing, description: Visits to the pages of products.}
  - {channel: "topic:catalog-changes", owner: sales, description: Changes of products.}
  - {channel: "topic:sales-by-country", owner: finance, description: The results of the flow sales-by-country.}
  - {channel: "topic:returns", owner: logistics, description: Reserved for returned parcels.}
# Without `compatibility: none`, a schema that you have edited could prevent the next start of the demo.
types:
  - channel: "bus:orders"
    type: web
    summary: A customer has ordered on the website.
    compatibility: none
    schema:
      type: object
      required: [orderId]
      properties:
        orderId: {type: string, description: The number of the order.}
        customer: {type: string, description: The account of the customer.}
        total: {type: number, description: The price of all items.}
        items: {type: array, items: {type: object, properties: {sku: {type: string}, name: {type: string}, quantity: {type: integer}}}}
        address: {type: object, properties: {country: {type: string}, city: {type: string}, postcode: {type: [string, "null"]}}}
  - channel: "bus:orders"
    type: app
    summary: A customer has ordered in the app.
    compatibility: none
    schema:
      type: object
      required: [orderId]
      properties:
        orderId: {type: string, description: The number of the order.}
        customer: {type: string, description: The account of the customer.}
        total: {type: number, description: The price of all items.}
        items: {type: array, items: {type: object, properties: {sku: {type: string}, name: {type: string}, quantity: {type: integer}}}}
        address: {type: object, properties: {country: {type: string}, city: {type: string}, postcode: {type: [string, "null"]}}}
  - channel: "topic:payments"
    type: card
    summary: An order was paid by card.
    compatibility: none
    schema:
      type: object
      required: [orderId]
      properties:
        orderId: {type: string, description: The number of the order.}
        amount: {type: number, description: The sum that was charged.}
        startedMs: {type: integer, description: When the payment began.}
  - channel: "topic:notifications"
    type: confirmation
    summary: A customer needs the confirmation of an order.
    compatibility: none
    schema:
      type: object
      required: [to]
      properties:
        to: {type: string, x-sensitive: true}
        orderId: {type: string, description: The number of the order.}
        queuedMs: {type: integer, description: When the mail was written.}
  - channel: "topic:reminders"
    type: ask-for-review
    summary: It is time to ask a customer for a review.
    compatibility: none
    schema:
      type: object
      required: [orderId]
      properties:
        orderId: {type: string, description: The number of the order.}
        customer: {type: string, description: The account of the customer.}
  - channel: "topic:page-views"
    type: view
    summary: A visitor has opened the page of a product.
    compatibility: none
    schema:
      type: object
      required: [path]
      properties:
        path: {type: string, description: The address of the page.}
        visitor: {type: integer, description: An anonymous number.}
        ms: {type: integer, description: The time to load the page.}
  - channel: "topic:catalog-changes"
    type: price
    summary: The price of a product has changed.
    compatibility: none
    schema:
      type: object
      required: [sku]
      properties:
        sku: {type: string, description: The article number.}
        price: {type: number, description: The new price.}
  - channel: "topic:sales-by-country"
    type: ferromq.window
    summary: The orders and the revenue of one country in ten seconds.
    compatibility: none
    schema:
      type: object
      required: [key]
      properties:
        key: {type: string, description: The country.}
        start: {type: string}
        end: {type: string}
        closedBy: {type: string}
        orders: {type: integer, description: The number of orders.}
        revenue: {type: number, description: The sum of their totals.}
