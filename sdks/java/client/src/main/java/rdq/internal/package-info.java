/** What rdq's artifacts share with each other. It is no API, and may change in any release. */
package rdq.internal;
