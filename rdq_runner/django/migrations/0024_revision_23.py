from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0023_revision_22"),)
    operations = (InstallSchema(23),)
